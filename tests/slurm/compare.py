#!/usr/bin/env python3
"""Runs the same scripts on Slurm and on Muster, and compares variables, files and exit codes.

  tests/slurm/compare.py [--muster BINARY] [GROUP…]

Starts both clusters on loopback, each with two workers of 4 CPUs and 4 GPUs that do not exist.
Needs root and Debian's packages of Slurm, which scripts/slurm-tools.sh installs. Prints each
difference, and then a table.
"""

from __future__ import annotations

import argparse
import contextlib
import difflib
import os
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from cases import CASES, VARIABLES

PATIENCE_S = 150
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
        self.env = {"PATH": "/usr/local/bin:/usr/bin:/bin:/usr/sbin", "HOME": str(top), **env}
        self.env |= {"UNIT": "furlongs", "OTHER": "1"}
        self.runs = 0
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
            process.terminate()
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--muster", default="target/release/muster")
    parser.add_argument("groups", nargs="*", default=list(CASES))
    args = parser.parse_args()
    table = ["| group | scripts | same result |", "|---|---|---|"]
    with contextlib.ExitStack() as stack:
        top = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="muster-slurm-")))
        top.chmod(0o755)
        systems = [start_slurm(stack, top / "slurm"), start_muster(stack, top / "muster", os.path.abspath(args.muster))]
        earlier = [(system.run("-Q", "true")[0], system.run("-Q", "false")[0]) for system in systems]
        for group in args.groups:
            same = 0
            for options, commands in CASES[group]:
                results = [
                    system.run(options.replace("$A", good).replace("$B", bad), commands)[1]
                    for system, (good, bad) in zip(systems, earlier, strict=True)
                ]
                same += results[0] == results[1]
                changed = [line for line in difflib.ndiff(results[0], results[1]) if line[0] in "+-"]
                if changed:
                    print(f"{options}: {commands} (- Slurm, + Muster)", *changed, sep="\n  ", flush=True)
            table.append(f"| {group} | {len(CASES[group])} | {same} |")
    print("\n".join(table))


if __name__ == "__main__":
    main()
