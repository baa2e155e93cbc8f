#!/usr/bin/env python3
"""Runs the same scripts on Slurm and on Muster, and compares variables, files and exit codes.

  tests/slurm/compare.py [--muster BINARY] [GROUP…]

Starts both clusters on loopback, each with two workers of 4 CPUs and 4 GPUs that do not exist.
Needs root and Debian's packages of Slurm, which scripts/slurm-tools.sh installs. Prints each
difference, and then a table. Fails if a difference is not among the explained ones in cases.py.
"""

from __future__ import annotations

import argparse
import contextlib
import difflib
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cases import CASES, EXPLAINED, VARIABLES

PATIENCE_S = 150
# Lines that are printed of an explained difference.
EXPLAINED_LINES = 8
PATH = "/usr/local/bin:/usr/bin:/bin:/usr/sbin"
SETTINGS = """ClusterName=muster
SlurmctldHost=localhost(127.0.0.1)
SlurmctldPort={ports[0]}
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
SlurmUser=root
AuthInfo=socket={top}/munge.socket
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
MailProg=/bin/true
StateSaveLocation={top}/state
SlurmdSpoolDir={top}/spool-%n
SlurmctldPidFile={top}/slurmctld.pid
SlurmdPidFile={top}/slurmd-%n.pid
SlurmdParameters=config_overrides
SelectType=select/cons_tres
SelectTypeParameters=CR_Core
SchedulerParameters=sched_interval=1,batch_sched_delay=0
GresTypes=gpu
NodeName=DEFAULT CPUs=4 RealMemory=8192 Gres=gpu:4 Features=h100
NodeName=w1 NodeHostname=localhost NodeAddr=127.0.0.1 Port={ports[1]}
NodeName=w2 NodeHostname=localhost NodeAddr=127.0.0.1 Port={ports[2]}
PartitionName=main Nodes=w[1-2] Default=YES MaxTime=INFINITE
"""


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [listener.getsockname()[1] for listener in listeners]


class System:
    """A cluster, and the command that submits a script to it and waits."""

    def __init__(self, top: Path, submit: list[str], env: dict[str, str]) -> None:
        self.top, self.submit = top, submit
        self.env = {"PATH": PATH, "HOME": str(top), **env}
        self.env |= {"UNIT": "furlongs", "OTHER": "1"}
        self.runs = 0
        self.earlier: dict[str, str] = {}
        top.mkdir()

    def call(self, command: list[str], where: Path | None = None) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command,
            cwd=where,
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )

    @contextlib.contextmanager
    def daemon(self, *command: str) -> Iterator[None]:
        with (self.top / "daemons.log").open("a") as log:
            process = subprocess.Popen(command, env=self.env, stdout=log, stderr=log)
        try:
            yield
        finally:
            # After SIGTERM, `muster dev` would leave its tasks running.
            process.send_signal(signal.SIGINT)
            process.wait()

    def until(self, command: list[str], text: str, count: int) -> None:
        end = time.monotonic() + PATIENCE_S
        while self.call(command).stdout.count(text) < count:
            if time.monotonic() > end:
                raise SystemExit((self.top / "daemons.log").read_text())
            time.sleep(0.2)

    def run(self, options: str, commands: str) -> tuple[str, list[str]]:
        """The ID of the job, and everything that it left, without what differs between two runs."""
        self.runs += 1
        for word, job in self.earlier.items():
            options = options.replace(word, job)
        where = self.top / f"run-{self.runs}"
        (where / "sub").mkdir(parents=True)
        (where / "beside.txt").write_text("beside\n")
        shown = f"env | grep -E '^SLURM_({'|'.join(VARIABLES.split())})=' | sort; pwd"
        (where / "job.sh").write_text(f"#!/bin/bash\n#SBATCH {options}\n{shown}\n{commands}\n")
        ran = self.call([*self.submit, "job.sh", "a b", "--c"], where)
        job = ran.stdout.strip()
        lines = [f"exit code {ran.returncode}" if job else "rejected"]
        files = [path for path in where.rglob("*") if path.is_file() and path.name != "job.sh"]
        for path in sorted(files):
            name = str(path.relative_to(where))
            name = re.sub(rf"\b{job}(?=[._])", "JOB", name) if job else name
            lines += [f"{name}: {line}" for line in path.read_text().splitlines() or [""]]
        return job, [line.replace(str(where), "HERE") for line in lines]


def start_slurm(stack: contextlib.ExitStack, top: Path) -> System:
    slurm = System(top, ["sbatch", "--parsable", "--wait"], {"SLURM_CONF": f"{top}/slurm.conf"})
    (top / "slurm.conf").write_text(SETTINGS.format(top=top, ports=free_ports(3)))
    # Slurm only needs four different devices. It does not open them.
    for number, device in enumerate(("null", "zero", "full", "urandom")):
        (top / f"gpu{number}").symlink_to(f"/dev/{device}")
    (top / "gres.conf").write_text(f"Name=gpu File={top}/gpu[0-3]\n")
    (top / "munge.key").touch(0o400)
    (top / "munge.key").write_bytes(os.urandom(1024))
    files = {"key-file": "key", "socket": "socket", "pid-file": "pid", "log-file": "log", "seed-file": "seed"}
    options = [f"--{option}={top}/munge.{name}" for option, name in files.items()]
    stack.enter_context(slurm.daemon("munged", "--foreground", "--force", *options))
    slurm.until(["ls", str(top)], "munge.socket\n", 1)
    stack.enter_context(slurm.daemon("slurmctld", "-D", "-i", "-c"))
    for node in ("w1", "w2"):
        stack.enter_context(slurm.daemon("slurmd", "-D", "-N", node))
    stack.callback(slurm.call, ["scancel", "--user=root"])
    slurm.until(["sinfo", "--noheader", "--Node", "--format=%T"], "idle\n", 2)
    return slurm


def start_muster(stack: contextlib.ExitStack, top: Path, binary: str) -> System:
    muster = System(top, [binary, "submit", "--compat", "slurm", "--wait"], {})
    size = ["--workers", "2", "--cpus", "4", "--memory", "8GiB", "--gpus", "4xH100-80GB"]
    listen = f"127.0.0.1:{free_ports(1)[0]}"
    stack.enter_context(muster.daemon(binary, "dev", "--data-dir", f"{top}/data", "--listen", listen, *size))
    muster.until([binary, "workers"], "ready", 2)
    return muster


def compare(systems: list[System], options: str, commands: str) -> str:
    """Runs a script on both systems and prints what differs. Returns "same", "explained" or "other"."""
    with ThreadPoolExecutor() as pool:
        slurm, muster = pool.map(lambda system: system.run(options, commands)[1], systems)
    changed = [line for line in difflib.ndiff(slurm, muster) if line[0] in "+-"]
    if not changed:
        return "same"
    script = f"{options}: {commands}"
    names = [
        name
        for name, scripts, lines in EXPLAINED
        if re.search(scripts, script) and all(re.search(lines, line) for line in changed)
    ]
    verdict = f"explained: {names[0]}" if names else "NOT EXPLAINED"
    if names and len(changed) > EXPLAINED_LINES:
        changed[EXPLAINED_LINES:] = [f"and {len(changed) - EXPLAINED_LINES} more lines"]
    print(f"{script} (- Slurm, + Muster; {verdict})", *changed, sep="\n  ", flush=True)
    return "explained" if names else "other"


def row(name: str, counts: Counter[str]) -> str:
    return f"| {name} | {counts.total()} | {counts['same']} | {counts['explained']} | {counts['other']} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--muster", default="target/release/muster")
    parser.add_argument("groups", nargs="*", default=list(CASES))
    args = parser.parse_args()
    if unknown := set(args.groups) - set(CASES):
        parser.error(f"no group {', '.join(sorted(unknown))}; the groups are: {', '.join(CASES)}")
    if os.geteuid() != 0 or not shutil.which("slurmd", path=PATH):
        raise SystemExit("the comparison needs root and Slurm; scripts/slurm-tools.sh installs it")
    table = ["| group | scripts | same result | explained difference | other difference |", "|---|---|---|---|---|"]
    total = Counter[str]()
    with contextlib.ExitStack() as stack:
        top = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="muster-slurm-")))
        top.chmod(0o755)
        systems = [start_slurm(stack, top / "slurm"), start_muster(stack, top / "muster", os.path.abspath(args.muster))]
        for system in systems:
            system.earlier = {"$A": system.run("-Q", "true")[0], "$B": system.run("-Q", "false")[0]}
        version = systems[0].call(["sbatch", "--version"]).stdout
        for group in args.groups:
            counts = Counter(compare(systems, options, commands) for options, commands in CASES[group])
            table.append(row(group, counts))
            total += counts
    print(version, *table, row("all", total), sep="\n")
    raise SystemExit(1 if total["other"] else 0)


if __name__ == "__main__":
    main()
