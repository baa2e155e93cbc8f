"""One training of projects/frameworks on a cluster of its own, with a fault from injector/sitecustomize.py."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import pathlib
import shutil
from collections.abc import Iterator
from typing import NamedTuple

from cluster import Cluster, Json, read
from real_program import PROJECTS

TORCHRUN = (
    "torchrun --nnodes $NNODES --node-rank $NODE_RANK --nproc-per-node 2 "
    "--master-addr 127.0.0.1 --master-port $MASTER_PORT"
)
# Several clusters run at once, and each would hand out the same ports.
PORTS = itertools.count(21000 + os.getpid() % 100 * 100)


class Framework(NamedTuple):
    command: str
    nodes: int
    processes: int  # on each node
    only_first_saves: bool = False


FRAMEWORKS = {
    "trainer": Framework(f"{TORCHRUN} with_trainer.py", 2, 2),
    # Lightning starts its processes only without LOCAL_RANK, which Muster omits for ranks with several GPUs.
    "lightning": Framework("env -u LOCAL_RANK python3 with_lightning.py", 2, 2, only_first_saves=True),
    "fsdp2": Framework(f"{TORCHRUN} with_fsdp2.py", 2, 2),
    "jax": Framework(f"{os.environ.get('MUSTER_TEST_JAX', '')}/python3 with_jax.py", 3, 1),
}


class FaultOrder(NamedTuple):
    fault: str
    node: int
    local: int
    step: int


class FrameworkRun:
    def __init__(self, cluster: Cluster, framework: Framework) -> None:
        self.cluster = cluster
        self.framework = framework
        self.folder = cluster.top / "fault"
        self.folder.mkdir()
        self.job = ""

    def submit(self, task: Json, settings: Json, order: FaultOrder | None = None) -> None:
        workdir = self.cluster.top / "project"
        shutil.copytree(PROJECTS / "frameworks", workdir, ignore=shutil.ignore_patterns("__pycache__"))
        file = workdir / "settings.json"
        file.write_text(json.dumps(json.loads(file.read_text()) | settings))
        env = {"OMP_NUM_THREADS": "1", "GLOO_SOCKET_IFNAME": "lo", "HF_HUB_OFFLINE": "1", "JAX_PLATFORMS": "cpu"}
        env["TENSORBOARD_LOGGING_DIR"] = "runs"
        if order:
            (self.folder / "order.json").write_text(json.dumps(order._asdict()))
            shutil.copy(PROJECTS.parent / "injector" / "sitecustomize.py", self.folder)
            env |= {"PYTHONPATH": str(self.folder), "FAULT_FOLDER": str(self.folder)}
        run = f"export MASTER_ADDR=127.0.0.1 MASTER_PORT={next(PORTS)}; exec {self.framework.command} {self.folder}"
        shared = {"run": run, "workers": self.framework.nodes, "env": env, "checkpoint": {"dir": "out"}}
        self.job = self.cluster.submit({"train": shared | task}, workdir)

    def fired(self) -> Json | None:
        """The process of the fault, the one that blocks (it or a loader of it), and the time."""
        file = self.folder / "fired"
        text = file.read_text() if file.exists() else ""
        return json.loads(text) if text else None

    def stamps(self) -> list[tuple[int, float]]:
        """The steps of the first process in all attempts, each with the time of its end."""
        file = self.folder / "0.stamps"
        lines = file.read_text().split("\n")[:-1] if file.exists() else []
        return [(int(step), float(time)) for step, time in map(str.split, lines)]

    def ticks(self) -> int:
        """The processor time of the job's processes, in hundredths of a second."""
        stats = (read(pid, "stat").rpartition(b")")[2].split() for pid in self.cluster.processes())
        return sum(int(ticks) for fields in stats for ticks in fields[11:13])

    def keep(self, folder: pathlib.Path) -> None:
        """Writes what Muster says about the job into this folder."""
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "fired.json").write_text(json.dumps(self.fired()))
        (folder / "stamps.json").write_text(json.dumps(self.stamps()))
        (folder / "logs.txt").write_text(self.cluster.logs(self.job, "--all-attempts"))
        shutil.copy(self.cluster.log, folder)
        for command, output in itertools.product(("show", "ranks", "stacks"), ((), ("--output", "json"))):
            done = self.cluster.muster(command, self.job, *output, codes=None)
            (folder / f"{command}.{'json' if output else 'txt'}").write_text(done.stdout + done.stderr)


@contextlib.contextmanager
def framework_run(name: str, spare_workers: int = 0) -> Iterator[FrameworkRun]:
    framework = FRAMEWORKS[name]
    cluster = Cluster("--workers", str(framework.nodes + spare_workers), "--cpus", "2")
    try:
        yield FrameworkRun(cluster, framework)
    finally:
        cluster.stop()
