"""Filters for the summary with which `site` and `check` end. They only format what tasks have registered."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from itertools import groupby
from typing import Any

# The variables of one host.
Host = Mapping[str, Any]
Document = dict[str, Any]

# Longer lists of hosts are written as ranges.
NAMED = 8
# All pairs would take hours in a large cluster, and a firewall usually blocks more than one pair.
PEERS = 16
# Results of `debug` that were printed far above the summary.
WARNINGS = [
    "settings_warning",
    "store_mount_warning",
    "worker_tools_warning",
    "coordinator_topology_warning",
    "coordinator_hold_warning",
    "client_warning",
    "monitoring_warning",
]


def document(result: Mapping[str, Any] | None) -> Document:
    """The JSON that a command has printed. Empty if it was skipped or has failed."""
    try:
        return dict(json.loads((result or {}).get("stdout") or "{}"))
    except ValueError:
        return {}


def count(number: int, thing: str) -> str:
    return f"{number} {thing}{'' if number == 1 else 's'}"


def names(hosts: Iterable[str]) -> str:
    """The hosts, a long list with ranges as in an inventory: `gpu[01:16]`."""
    all_names = list(dict.fromkeys(hosts))
    if len(all_names) <= NAMED:
        return ", ".join(all_names)
    stems = {name: name.rstrip("0123456789") for name in all_names}
    parts = sorted((stem, int(name[len(stem) :] or -2), name) for name, stem in stems.items())
    ranges = []
    for (stem, _), run in groupby(enumerate(parts), lambda it: (it[1][0], it[1][1] - it[0])):
        digits = [name[len(stem) :] for _, (_, _, name) in run]
        ranges.append(stem + (digits[0] if len(digits) == 1 else f"[{digits[0]}:{digits[-1]}]"))
    return ", ".join(ranges)


def grouped(lines: Iterable[tuple[str, str]]) -> list[str]:
    """One line for all hosts with the same text, also if each text names its host or a process."""
    groups: dict[str, list[tuple[str, str]]] = {}
    for host, text in lines:
        own = "|".join(re.escape(name) for name in (host, host.partition(".")[0]) if not name.isdigit())
        general = re.sub(rf"(?<![\w.-])({own})(?![\w-])", "HOST", text) if own else text
        groups.setdefault(re.sub(r"\bprocess \d+", "process PID", general), []).append((host, text))
    return [
        f"  {names(host for host, _ in group)}: {shared if len({text for _, text in group}) > 1 else group[0][1]}"
        for shared, group in groups.items()
    ]


def cluster_lines(status: Document, check: Document, member_names: Mapping[str, str]) -> list[str]:
    known = {member["address"]: member["role"] for member in status["members"]}
    members = [f"{member_names.get(address, address)} {role}" for address, role in known.items()]
    members += [f"{name} not in the cluster" for address, name in member_names.items() if address not in known]
    return [
        f"Cluster: {check.get('state', 'unknown')}",
        *(f"  {reason}" for reason in check.get("reasons", [])),
        f"Members: {', '.join(members)}",
    ]


def describe(worker: Document) -> str:
    marks = {"off": "off_since", "paused": "breaker", "disk full": "disk_full", "shim hangs": "shim_hangs"}
    parts = [worker["state"], *(mark for mark, key in marks.items() if worker.get(key))]
    if worker.get("drain_reason"):
        parts[0] += f" ({worker['drain_reason']})"
    models = Counter(f"{gpu['model']}{' (simulated)' if gpu['simulated'] else ''}" for gpu in worker["gpus"])
    parts += [f"{number} x {model}" for model, number in models.items()] or ["no GPU"]
    health = Counter(gpu.get("health") or "healthy" for gpu in worker["gpus"])
    parts += [f"{count(number, 'GPU')} {state}" for state, number in health.items() if state != "healthy"]
    return "; ".join([", ".join(parts), *worker.get("hardware_warnings", [])])


def worker_names(hosts: list[Host]) -> list[str]:
    """The defaults of a role apply only to the current host, so that of muster_worker_name is repeated here."""
    return [str(host.get("muster_worker_name") or host["inventory_hostname"]) for host in hosts]


def worker_lines(listed: Document, expected: Iterable[str]) -> list[str]:
    if "workers" not in listed:
        return ["Workers: unknown, because the cluster does not list them"]
    workers = sorted(listed["workers"], key=lambda worker: (worker["state"] == "ready", worker["name"]))
    joined = {worker["name"] for worker in workers}
    missing = [name for name in expected if name not in joined]
    states = Counter([worker["state"] for worker in workers] + ["not in the cluster"] * len(missing))
    head = ", ".join(f"{number} {state}" for state, number in states.items()) or "none"
    lines = [(name, "not in the cluster") for name in missing] + [(it["name"], describe(it)) for it in workers]
    return [f"Workers: {head}", *grouped(lines)]


def peers(hosts: list[Host], own: str) -> dict[str, Any]:
    """The listeners that the worker `own` tries: its next one, and others at even distances."""
    listeners = {host["inventory_hostname"]: host.get("report_listening", {}).get("listener") for host in hosts}
    ring = [name for name, listener in listeners.items() if listener or name == own]
    others = ring[ring.index(own) + 1 :] + ring[: ring.index(own)]
    chosen = others if len(others) <= PEERS else [others[index * len(others) // PEERS] for index in range(PEERS)]
    return {name: listeners[name] for name in chosen}


def connection_lines(hosts: list[Host], workers: int) -> list[str]:
    if workers < 2:
        return []
    results = {host["inventory_hostname"]: host.get("report_connections", {}) for host in hosts}
    tried = sum(result.get("tried", 0) for result in results.values())
    steps = ("report_listening", "report_connections")
    faults = ((host["inventory_hostname"], host.get(step, {}).get("msg")) for host in hosts for step in steps)
    untested = grouped((name, f"not tested: {fault}") for name, fault in faults if fault)
    if not tried:
        why = "" if untested else ", because this run has fewer than two workers"
        return [f"Connections for gangs: not tested{why}", *untested]
    sources: dict[str, list[str]] = {}
    for name, result in results.items():
        for target in result.get("blocked", {}):
            sources.setdefault(target, []).append(name)
    if not sources:
        return [f"Connections for gangs: all {tried} tested between workers are open", *untested]
    blocked = sum(map(len, sources.values()))
    target, (source, *_) = next(iter(sources.items()))
    return [
        f"Connections for gangs: {blocked} of {tried} tested between workers are blocked",
        f"  to {names(sorted(sources))} from {names(sorted(name for it in sources.values() for name in it))}",
        f"  for example from {source} to {target}, {results[source]['blocked'][target]}",
        "  hint: open all TCP ports between the workers; until then, gangs on them hang or fail",
        *untested,
    ]


def findings(result: Mapping[str, Any] | None, ignored: Iterable[str]) -> list[Document]:
    """The warnings and errors of `muster doctor`. An error of an ignored check has the state `ignored error`."""
    if not result or result.get("skipped"):
        return []
    checks = document(result).get("checks")
    if checks is None:
        return [{"state": "error", "check": "doctor", "result": f"did not run: {result.get('stderr', '').strip()}"}]
    return [
        check | {"state": "ignored error"} if check["state"] == "error" and check["check"] in ignored else check
        for check in checks
        if check["state"] in ("warning", "error")
    ]


def finding_text(finding: Document) -> str:
    hint = f"; hint: {finding['hint']}" if finding.get("hint") else ""
    return f"{finding['state']}, {finding['check']}: {finding['result']}{hint}"


def doctor_lines(hosts: list[Host]) -> list[str]:
    checked = [host for host in hosts if "report_findings" in host]
    found = [(host["inventory_hostname"], finding) for host in checked for finding in host["report_findings"]]
    found.sort(key=lambda it: it[1]["state"] != "error")
    lines = grouped((name, finding_text(finding)) for name, finding in found)
    return [f"Doctor on {count(len(checked), 'host')}:{'' if lines else ' no warnings'}", *lines] if checked else []


def open_steps(secure: Document, member_names: Mapping[int, str]) -> list[str]:
    """What `muster cluster secure` lists as open, with the paths and names of the inventory."""
    first_user = {
        "about": "the token of the first user is valid",
        "next": "keep the user `admin`, because the playbooks and the nightly backup use its token",
    }
    settings = [{**it, **first_user} if it["name"] == "first-user" else it for it in secure.get("settings", [])]
    steps = [f"{it['name']}: {it['about']}; hint: {it['next']}" for it in settings]
    for step in secure.get("steps", []):
        if step["is_open"]:
            steps.append(f"{step['name']}: {step['about']}; hint: see `muster cluster secure`")
    named = [re.sub(r"\bmember (\d+)\b", lambda it: member_names.get(int(it[1]), it[0]), step) for step in steps]
    return ["  " + step.replace("DIR/", "/var/lib/muster/coordinator/") for step in named]


def warning_lines(hosts: list[Host]) -> list[str]:
    """Each warning of the run, with its hosts unless it is about the whole cluster."""
    lines = []
    for variable in WARNINGS:
        found: list[tuple[str, str]] = []
        for host in hosts:
            message = host.get(variable, {}).get("msg", [])
            texts = [message] if isinstance(message, str) else message
            found += [(host["inventory_hostname"], text.removeprefix("WARNING: ")) for text in texts]
        is_general = variable.startswith(("settings", "coordinator", "monitoring"))
        lines += [f"  {text}" for text in dict.fromkeys(text for _, text in found)] if is_general else grouped(found)
    return lines


def summary(hosts: list[Host], cluster: Mapping[str, Any]) -> list[str]:
    """The lines of the summary. `hosts` are those of the run, and `cluster` has what a member has answered."""
    status = cluster["status"]
    check, workers, secure = (document(answer) for answer in cluster["answers"] or [None] * 3)
    if status:
        lines = cluster_lines(status, check, cluster["members"]) + worker_lines(workers, cluster["workers"])
    else:
        lines = ["Cluster: down or not installed, because no member answers"]
    if cluster["failed"]:
        lines.append(f"Failed or unreachable in this run: {names(cluster['failed'])}")
    restored = [line for host in hosts for line in host.get("coordinator_restore_report", {}).get("msg", [])]
    lines += ["Restore:", *(f"  {line}" for line in restored)] if restored else []
    faults = grouped((host["inventory_hostname"], host["report_fault"]) for host in hosts if "report_fault" in host)
    lines += ["Faults of hosts:", *faults] if faults else []
    lines += connection_lines(hosts, len(cluster["workers"])) + doctor_lines(hosts)
    by_id = {it["id"]: cluster["members"].get(it["address"], it["address"]) for it in status.get("members", [])}
    steps = open_steps(secure, by_id) + warning_lines(hosts)
    if status and not secure:
        steps.append("  `muster cluster secure` gave no answer; run it on a member")
    return [*lines, "Open steps:" if steps else "Open steps: none", *steps]


def restore_report(stderr: str) -> list[str]:
    """The messages of `muster cluster restore`, with the options of the playbook, and without its own steps."""
    done = ("start it: ", "add --tls-ca", "context `", "hint: `muster context use", "join token, ")
    options = {"--revoke-tokens": "-e revoke_tokens=true", "--hold": "-e hold=true", "--store-url": "muster_store"}
    options |= {"--recovery-key FILE": "-e recovery_key=FILE", "--recovery-key": "-e recovery_key"}
    options["--keep-tokens"] = "-e keep_tokens=true"
    for flag, option in options.items():
        stderr = stderr.replace(flag, option)
    # A list of tokens becomes one line.
    lines = stderr.replace(":\n  ", ": ").replace("\n  ", ", ").splitlines()
    return [line for line in lines if not line.startswith(done)]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        filters: list[Callable[..., Any]] = [document, finding_text, findings, peers]
        filters += [restore_report, summary, worker_names]
        return {function.__name__: function for function in filters}
