"""The summary, the checks of the inventory, and the modules for removal and connections, without any host."""

from __future__ import annotations

import json
import os
import re
import socket
import tempfile
import time
import unittest
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path

import yaml
from test_modules import PLUGINS, call, load

COLLECTION = PLUGINS.parent
summary = load("filter/summary.py")
inventory = load("filter/inventory.py")
tokens = load("filter/tokens.py")
members = load("filter/members.py")


def answer(**document) -> dict:
    return {"rc": 0, "stdout": json.dumps(document)}


def worker(name: str, state: str = "ready", health: str = "healthy") -> dict:
    gpus = [{"model": "H100", "simulated": False, "health": it} for it in (health, "healthy")]
    return {"name": name, "state": state, "gpus": gpus}


def token(user: str, role: str = "contributor", **fields) -> dict:
    known = {"id": f"id-{user}", "user": user, "role": role, "state": "valid"}
    return known | {"created_by": "admin", "expires": None} | fields


class Releases(unittest.TestCase):
    def test_programs_from_before_the_last_release_are_named(self) -> None:
        versions = {1: "0.5.0", 2: "0.6.0", 3: None, 4: "0.10.0", 5: "1.0.0"}
        listed = [{"id": number, "address": f"c{number}:7070", "version": it} for number, it in versions.items()]
        workers = [worker("w1") | {"version": "0.4.1-rc1"}, worker("w2", "lost") | {"version": "0.2.0"}]
        self.assertEqual(
            members.older_than(listed, workers, "0.6.0"),
            ["member 1 (c1:7070) runs version 0.5.0", "worker w1 runs version 0.4.1-rc1"],
        )


class Summary(unittest.TestCase):
    def test_summary_of_a_large_cluster_fits_on_a_screen_and_names_each_fault(self) -> None:
        names = [f"gpu{number:03}" for number in range(1, 201)]
        workers = [worker(name) for name in names[3:]] + [worker("gpu001", "lost"), worker("gpu002", health="unknown")]
        hosts = [{"inventory_hostname": name, "report_connections": {"tried": 16}} for name in names]
        for number, host in enumerate(hosts):
            result = f"process {number} on {host['inventory_hostname']} is slow"
            host["report_findings"] = [{"state": "warning", "check": "limits", "result": result, "hint": "fix it"}]
        hosts[8]["report_connections"]["blocked"] = {"gpu010": "10.0.0.10 port 29999: timed out"}
        hosts[8]["worker_tools_warning"] = {"msg": "WARNING: cannot install uv"}
        key = {"name": "recovery-key-file", "about": "it is on member 1", "next": "move DIR/recovery-key"}
        cluster = {
            "status": {"members": [{"id": 1, "address": "a:1", "role": "leader"}]},
            "answers": [answer(state="degraded", reasons=["lost"]), answer(workers=workers), answer(settings=[key])],
            "members": {"a:1": "c1", "b:1": "c2"},
            "workers": names,
            "failed": ["c2"],
        }
        expected = [
            "Cluster: degraded",
            "  lost",
            "Members: c1 leader, c2 not in the cluster",
            "Workers: 1 lost, 198 ready, 1 not in the cluster",
            "  gpu003: not in the cluster",
            "  gpu001: lost, 2 x H100",
            "  gpu002: ready, 2 x H100, 1 GPU unknown",
            "  gpu[004:200]: ready, 2 x H100",
            "Failed or unreachable in this run: c2",
            "Connections for gangs: 1 of 3200 tested between workers are blocked",
            "  to gpu010 from gpu009",
            "  for example from gpu009 to gpu010, 10.0.0.10 port 29999: timed out",
            "  hint: open all TCP ports between the workers; until then, gangs on them hang or fail",
            "Doctor on 200 hosts:",
            "  gpu[001:200]: warning, limits: process PID on HOST is slow; hint: fix it",
            "Open steps:",
            "  recovery-key-file: it is on c1; hint: move /var/lib/muster/coordinator/recovery-key",
            "  gpu009: cannot install uv",
        ]
        self.assertEqual(summary.summary(hosts, cluster), expected)

    def test_summary_without_a_cluster_says_so(self) -> None:
        cluster = {"status": {}, "answers": [], "members": {"a:1": "c1"}, "workers": [], "failed": []}
        self.assertIn("no member answers", summary.summary([], cluster)[0])

    def test_summary_repeats_each_registered_warning(self) -> None:
        texts = "".join(file.read_text() for file in COLLECTION.glob("roles/*/tasks/*.yml"))
        self.assertEqual(set(re.findall(r"register: (\w+_warning)$", texts, re.MULTILINE)), set(summary.WARNINGS))

    def test_findings_of_doctor_keep_warnings_and_mark_ignored_errors(self) -> None:
        states = {"clock": "warning", "gpus": "error", "store": "error", "disk": "ok"}
        result = answer(checks=[{"check": check, "state": state} for check, state in states.items()])
        found = {it["check"]: it["state"] for it in summary.findings(result, ["gpus"])}
        self.assertEqual(found, {"clock": "warning", "gpus": "ignored error", "store": "error"})
        self.assertEqual(summary.findings({"rc": 127, "stdout": "", "stderr": "gone"}, [])[0]["state"], "error")

    def test_peers_cover_each_worker_of_a_large_cluster(self) -> None:
        hosts = [{"inventory_hostname": f"w{n}", "report_listening": {"listener": {"n": n}}} for n in range(100)]
        tried = [name for host in hosts for name in summary.peers(hosts, host["inventory_hostname"])]
        self.assertEqual({tried.count(host["inventory_hostname"]) for host in hosts}, {summary.PEERS})
        self.assertEqual(list(summary.peers(hosts[:3], "w1")), ["w2", "w0"])


class Inventory(unittest.TestCase):
    def test_mistyped_variable_is_named_with_the_similar_one(self) -> None:
        (warning,) = inventory.mistyped(["muster_worker_label", "muster_store", "muster_hold", "other"])
        self.assertRegex(warning, r"no variable muster_worker_label,.* mean muster_worker_labels\?")

    def test_argument_specs_have_each_variable_that_the_collection_reads(self) -> None:
        files = [*COLLECTION.glob("roles/*/*/*.yml"), *COLLECTION.glob("roles/*/*/*.j2")]
        files += [*COLLECTION.glob("playbooks/*"), *COLLECTION.glob("inventories/*")]
        used = {name for file in files for name in re.findall(r"\bmuster_[a-z_]+\b", file.read_text())}
        groups = ["members", "members_in_order", "clients", "monitoring", "gateways", "images"]
        self.assertEqual(inventory.mistyped(used - {f"muster_{group}" for group in groups}), [])
        self.assertEqual([it for it in COLLECTION.glob("roles/*") if not (it / "meta/argument_specs.yml").exists()], [])

    def test_user_roles_come_from_the_entry_or_the_default(self) -> None:
        users = ["ana", {"name": "eva", "role": "admin"}]
        self.assertEqual(inventory.user_roles(users, "viewer"), {"ana": "viewer", "eva": "admin"})
        with self.assertRaisesRegex(Exception, "role: ROLE"):
            inventory.user_roles([{"name": "eva", "rolle": "admin"}], "viewer")

    def test_listed_roles_have_the_default_of_each_host(self) -> None:
        hosts = [(["ana", {"name": "eva", "role": "admin"}], "viewer"), (["ana"], "contributor")]
        self.assertEqual(inventory.listed_roles(hosts), {"ana": ["viewer", "contributor"], "eva": ["admin"]})


def aged(days: int) -> dict:
    """The times of a token for 90 days that was created this long ago."""
    created = datetime.now(timezone.utc) - timedelta(days=days)
    times = {"created": created, "expires": created + timedelta(days=90)}
    return {key: at.strftime("%Y-%m-%dT%H:%M:%S.000Z") for key, at in times.items()}


class Tokens(unittest.TestCase):
    def plan(self, known: list[dict], lifetime: str = "90d", elsewhere: str = "contributor", **fields) -> dict:
        """The steps for a host with the contributor ana, which has recorded all tokens."""
        written = {"recorded": {it["id"]: it["user"] for it in known}, "need_token": []}
        written |= {"in_use": {"ana": "id-ana"}} | fields
        listed = {"ana": ["contributor", elsewhere], "eva": ["admin"]}
        plan = tokens.token_plan(known, {"ana": "contributor"}, listed, written, lifetime)
        return {step: items for step, items in plan.items() if items}

    def test_token_is_renewed_after_half_of_its_life_or_without_an_end(self) -> None:
        old, fresh = token("ana", **aged(46)), token("ana", id="new", **aged(44))
        self.assertEqual(self.plan([old]), {"create": ["ana"]})
        self.assertEqual(self.plan([old], need_token=["ana"]), {"create": ["ana"]})
        self.assertEqual(self.plan([old, fresh], in_use={"ana": "new"}), {})
        self.assertEqual(self.plan([old], in_use={"ana": ""}), {})
        self.assertEqual(self.plan([token("ana")]), {"create": ["ana"]})
        self.assertEqual(self.plan([token("ana")], lifetime="none"), {})

    def test_former_role_is_taken_away_unless_another_host_lists_it(self) -> None:
        known = [token("ana", "submitter", **aged(0))]
        self.assertEqual(self.plan(known), {"former_roles": [{"user": "ana", "role": "submitter"}], "create": ["ana"]})
        self.assertEqual(self.plan(known, elsewhere="submitter"), {"create": ["ana"]})
        expired = [token("ana", "submitter", state="expired", **aged(91))]
        self.assertEqual(self.plan(expired, need_token=["ana"]), self.plan(known))

    def test_only_recorded_tokens_of_accounts_that_no_host_lists_are_revoked(self) -> None:
        known = [token("ben"), token("ben", id="old", state="expired"), token("eva"), token("ci"), token("bot")]
        # ben has written the ID of another user's token into his context.
        recorded = {"id-ben": "ben", "old": "ben", "id-eva": "eva", "id-bot": "ben"}
        self.assertEqual(self.plan(known, recorded=recorded), {"revoke": ["id-ben", "old"]})

    def test_token_warnings_name_only_users_that_the_collection_has_served(self) -> None:
        known = [token("ana"), token("eva", **aged(0)), token("ben"), token("ci"), token("tia", state="without_role")]
        recorded = {"id-ana": "ana", "id-eva": "eva", "id-tia": "tia", "revoked": "ben"}
        listed = dict.fromkeys(["ana", "eva", "tia"], ["contributor"])

        def named(is_first: bool, lifetime: str) -> list[str]:
            warnings = tokens.token_warnings(known, listed, {"recorded": recorded, "is_first": is_first}, lifetime)
            return re.findall(r"revoke id-(\w+)", " ".join(warnings))

        self.assertEqual(named(is_first=False, lifetime="90d"), ["ana", "ben"])
        # The host has no record of earlier runs.
        self.assertEqual(named(is_first=True, lifetime="none"), ["ben", "ci"])


def tasks_in(node: object) -> Iterator[dict]:
    if isinstance(node, dict):
        yield node
    for child in node.values() if isinstance(node, dict) else node if isinstance(node, list) else []:
        yield from tasks_in(child)


class Commands(unittest.TestCase):
    def test_warnings_of_a_command_keep_their_hints(self) -> None:
        stderr = "done\nwarning: these are valid:\n  token 1\nhint: revoke them\nthe end\n  more\nhint: go on\n"
        found = load("action/command.py").warnings_in(stderr)
        self.assertEqual(found, ["these are valid:; token 1; hint: revoke them", "hint: go on"])

    def test_no_task_runs_muster_with_a_module_that_hides_warnings(self) -> None:
        files = [*COLLECTION.glob("roles/*/tasks/*.yml"), *COLLECTION.glob("playbooks/*.yml")]
        tasks = [task for file in files for task in tasks_in(yaml.load(file.read_text(), yaml.CSafeLoader))]
        commands = [str(task.get(f"ansible.builtin.{module}")) for task in tasks for module in ("command", "shell")]
        hiding = [it for it in commands if re.search(r"(^|exec |&& |-- |'cmd': .)muster (?!--version)", it)]
        self.assertEqual(hiding, [])

    def test_tools_of_workers_have_fixed_versions(self) -> None:
        tools = yaml.safe_load((COLLECTION / "roles/worker/defaults/main.yml").read_text())["muster_worker_tools"]
        self.assertEqual([tool.partition("==")[1] for tool in tools], ["==", "=="])


class GangPorts(unittest.TestCase):
    def test_gang_ports_are_open_only_if_the_listener_answers_on_both(self) -> None:
        listener = call("gang_ports", step="listen", members=["127.0.0.1:7070"], seconds=60)["listener"]
        self.addCleanup(call, "gang_ports", step="stop", listeners={"w": listener})
        self.assertIn(listener["ports"][0], range(20000, 30000))
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        listeners = {
            "open": listener,
            "half": listener | {"ports": [listener["ports"][0], closed.getsockname()[1]]},
            "other": listener | {"greeting": "of another host"},
        }
        blocked = call("gang_ports", step="connect", listeners=listeners)["blocked"]
        reasons = {name: fault.partition(": ")[2] for name, fault in blocked.items()}
        self.assertEqual(reasons, {"half": "Connection refused", "other": "another program answers"})
        call("gang_ports", step="stop", listeners={"w": listener})
        deadline = time.monotonic() + 30
        while not call("gang_ports", step="connect", listeners={"w": listener})["blocked"]:
            self.assertLess(time.monotonic(), deadline, "the listener does not end")


class Removal(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()

    def create(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)

    def files(self) -> set[str]:
        return {str(path.relative_to(self.root)) for path in self.root.rglob("*") if path.is_file()}

    def test_removal_spares_stores_keys_links_and_files_of_an_operator(self) -> None:
        stay = ["data/recovery-key", "data/store/.muster-store", "data/store/blob", "outside/file", "etc/own"]
        gone = {"data/secrets/key": "", "etc/written": "# Written by Ansible.\n"}
        self.create(dict.fromkeys([*stay, "kept/tls/machine.pem"], "") | gone)
        (self.root / "data/link").symlink_to(self.root / "outside")
        arguments = {
            "paths": [f"{self.root}/data"],
            "written": [f"{self.root}/etc/*"],
            "spared": {"*/recovery-key": "a key"},
            "named": {f"{self.root}/{it}": "left" for it in ("data", "etc/*", "kept", "missing")},
        }
        before = self.files()
        predicted = call("remove", _ansible_check_mode=True, **arguments)
        self.assertEqual(self.files(), before)
        done = call("remove", **arguments)
        self.assertEqual(self.files(), {*stay, "kept/tls/machine.pem"})
        kept = ["data/recovery-key: a key", "data/store: a store", "etc/own: left"]
        kept.append("kept: left, with keys or tokens in tls")
        self.assertEqual([done["kept"], predicted["kept"]], [[f"{self.root}/{line}" for line in kept]] * 2)
        self.assertFalse(call("remove", **arguments)["changed"])

    def test_removal_spares_a_folder_of_a_store_behind_a_link(self) -> None:
        self.create({"store/.muster-store": "", "store/blobs/one": ""})
        (self.root / "data").symlink_to(self.root / "store/blobs")
        done = call("remove", paths=[f"{self.root}/data"])
        self.assertEqual(done["kept"], [f"{self.root}/data: a part of a store"])
        self.assertTrue((self.root / "store/blobs/one").exists())

    def test_removal_of_a_context_keeps_those_of_the_user_and_of_other_clusters(self) -> None:
        contexts = load("modules/contexts.py")
        directory = self.root / ".config/muster"

        def section(name: str, address: str, ca: str) -> str:
            text = f'[contexts.{name}]\naddresses = ["{address}"]\ntoken = "mt.a.b.1.secret"\n\n'
            return f'{text}[contexts.{name}.tls]\nca = "{directory}/{ca}"\n\n'

        left = section('"my.own"', "[fd00::1]:7070", "own.pem") + section("other", "b:7070", "muster-ca-b.pem")
        text = 'current = "default"\n\n' + section("default", "[fd00::1]:7070", "muster-ca.pem") + left
        self.create({f"{directory}/{it}": text for it in ("contexts.toml", "muster-ca.pem", "muster-ca-b.pem")})
        entry = contexts.pwd.struct_passwd(("ana", "", os.getuid(), os.getgid(), "", str(self.root), ""))
        account = contexts.Account(entry, "", is_dry=False)
        contexts.remove(account, ["[fd00::1]:7070"])
        self.assertEqual((directory / "contexts.toml").read_text(), left)
        self.assertEqual(sorted(os.listdir(directory)), ["contexts.toml", "muster-ca-b.pem"])
        self.assertRegex(" ".join(account.notes), "contexts.toml: the token of the context `other`")


if __name__ == "__main__":
    unittest.main()
