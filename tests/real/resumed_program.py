"""A program with `checkpoint.dir` survives three faults, and has the result of the same restarts on one disk.

Each program prints `step N` when N steps and their save are done, saves below `out`, and ends with a line that
begins with `result`. Its first line of progress therefore names the save from which it has resumed. slow_disk.c
gives the program its pace, and holds it in a save.
"""

from __future__ import annotations

import contextlib
import fnmatch
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import time
from typing import ClassVar

from cluster import Cluster, Json, parents, until, with_descendants
from real_program import PROJECTS, RealProgram

PROGRESS = re.compile(r"(?:^|(?<=[\r\n]))step (\d+)(?=[\r\n,])")
START = 600.0  # seconds for the start of four processes with PyTorch on a small machine
SAVE_EVERY = 7.0  # seconds between two saves, while a fault is to come
HANG = 8.0  # seconds for which a save hangs before its kill, which is longer than `settle`


class ResumedProgram(RealProgram):
    command: ClassVar[str]
    # Steps between two saves, and lines of progress in this time.
    save_steps: ClassVar[int] = 5
    save_lines: ClassVar[int] = 5
    save_every: ClassVar[float] = SAVE_EVERY
    # The path of the file in which a save is killed, as a pattern. With None, the kill comes between two saves.
    half_written: ClassVar[str | None]
    left_by_kill: ClassVar[str] = ""  # names that the kill in a save leaves in `out` for good, as a pattern
    checkpoint: ClassVar[Json] = {}  # further fields of `checkpoint`
    saves_in_open_file: ClassVar[bool] = False
    is_gang: ClassVar[bool] = False  # two workers with two processes each

    def setUp(self) -> None:
        self.control = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mc")))
        library = self.control / "slow_disk.so"
        source = pathlib.Path(__file__).with_name("slow_disk.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
        self.env = {"LD_PRELOAD": str(library), "SLOW_DISK": str(self.control), "OMP_NUM_THREADS": "1"}
        self.env |= {"HF_HUB_OFFLINE": "1", "KERAS_BACKEND": "torch", "GLOO_SOCKET_IFNAME": "lo"}
        self.cluster = Cluster("--workers", "3" if self.is_gang else "2", "--cpus", "2")
        self.addCleanup(self.cluster.stop)
        self.workdir = self.cluster.top / "project"
        shutil.copytree(PROJECTS / self.project, self.workdir, ignore=shutil.ignore_patterns("__pycache__"))

    def assert_survives(self) -> None:
        job = self.submit()
        try:
            starts = self.interrupt(job)
        except AssertionError as error:
            shown = self.cluster.muster("show", job).stdout
            raise AssertionError(f"{error}\n{shown}\n{self.cluster.logs(job, '--all-attempts')[-8000:]}") from None
        output = f"{job}.train.out" + ("-rank0" if self.is_gang else "")
        self.cluster.muster("artifact", "get", output, str(self.cluster.top / "inside"))
        inside = self.result(self.cluster.logs(job, "--attempt", "4", "--rank", "0"), self.cluster.top / "inside")
        self.assertEqual(inside, self.restarted_outside(starts))

    def result(self, printed: str, out: pathlib.Path) -> tuple[list[str], list[str]]:
        """The results that the program has printed, and the saves that it has kept."""
        lines = [line for line in printed.splitlines() if line.startswith("result")]
        self.assertTrue(lines, printed)
        return lines, sorted(path.name for path in out.iterdir() if not fnmatch.fnmatch(path.name, self.left_by_kill))

    def set_pace(self, seconds_per_save: float) -> None:
        # A program that reads an empty file would not pause.
        (self.control / "new").write_text(str(int(1000 * seconds_per_save / self.save_lines)))
        (self.control / "new").rename(self.control / "pace")

    # --- as a job

    def submit(self) -> str:
        launcher = (
            "torchrun --nnodes $NNODES --node-rank $NODE_RANK --nproc-per-node 2 "
            "--master-addr 127.0.0.1 --master-port $MASTER_PORT "
        )
        task: Json = {
            "run": (launcher if self.is_gang else "") + self.command,
            "checkpoint": {"dir": "out"} | self.checkpoint,
            # These serve the test: its pace, a quick loss, an attempt after the kill, and a look at the folder.
            "env": self.env,
            "lease": "10s",
            "retry": {"attempts": 2, "backoff": {"initial": "100ms"}},
            "outputs": {"out": {"path": "out", "per_rank": self.is_gang}},
        }
        self.set_pace(self.save_every)
        return self.cluster.submit({"train": task | ({"workers": 2} if self.is_gang else {})}, self.workdir)

    def interrupt(self, job: str) -> list[int]:
        """Causes the faults, one in each attempt. Returns the steps at which the four attempts have started."""
        cluster = self.cluster
        # 1. A preemption notice for the worker of rank 0.
        noticed = self.saved(job, 1)["worker"]
        cluster.muster("worker", "notice", noticed, "--in", "30s")
        # 2. The loss of the worker of the last rank.
        second = self.saved(job, 2)
        if self.saves_in_open_file:
            # The first commit of such a file can be from before the attempt's first save.
            self.await_next_commit(job)
        cluster.muster("worker", "notice", noticed, "--withdraw")
        cluster.muster("drill", "lose-worker", (second.get("ranks") or [second])[-1]["worker"], codes=(0, 1))
        # 3. A kill.
        self.saved(job, 3)
        if self.half_written is not None:
            self.hang_in_save(job, self.half_written)
        for pid in cluster.processes():
            kill(pid)
        self.set_pace(0)
        until("the end of the job", lambda: cluster.json("show", job)["state"] != "running", START, pause=1)
        self.assertEqual(cluster.end(job), 0)

        attempts = cluster.attempts(job)
        self.assertEqual([attempt["state"] for attempt in attempts], ["evicted", "lost", "failed", "succeeded"])
        first, second_steps, third, last = (self.steps(job, number) for number in (1, 2, 3, 4))
        self.assertEqual(first[0], 0)
        self.assertGreater(second_steps[0], first[-1] - self.save_steps, "the notice has lost a complete save")
        self.assertGreater(third[0], second_steps[0], "the loss has lost a committed save")
        # A kill between two saves can come after a step and before its line.
        done = third[-1] + (self.half_written is None)
        self.assertTrue(third[-1] - self.save_steps < last[0] <= done, f"{last[0]} is not the last save: {third}")
        self.assertNotIn("other paths", cluster.muster("show", job).stdout)
        return [first[0], second_steps[0], third[0], last[0]]

    def hang_in_save(self, job: str, half_written: str) -> None:
        (self.control / "hold").write_text(half_written)
        self.cluster.before_end(job, "a half-written save", (self.control / "held").exists, seconds=START)
        time.sleep(HANG)
        (self.control / "hold").unlink()

    def saved(self, job: str, number: int) -> Json:
        """Waits until this attempt has committed a save of its own, and returns the attempt."""

        def question() -> Json | None:
            found = [attempt for attempt in self.cluster.attempts(job) if attempt["number"] == number]
            steps = self.steps(job, number) if found and found[0].get("checkpoint_step") is not None else []
            return found[0] if steps and steps[-1] > steps[0] + self.save_steps else None

        return self.cluster.before_end(job, f"a checkpoint of attempt {number}", question, seconds=START, pause=1)

    def await_next_commit(self, job: str) -> None:
        def commits() -> set[tuple[int, int]]:
            listed = self.cluster.json("checkpoint", "list", job)["checkpoints"]
            return {(checkpoint["step"], checkpoint.get("revision", 0)) for checkpoint in listed}

        known = commits()
        self.cluster.before_end(job, "a further commit", lambda: commits() - known, seconds=START, pause=1)

    def steps(self, job: str, number: int) -> list[int]:
        return steps_in(self.cluster.logs(job, "--attempt", str(number), "--rank", "0"))

    # --- outside of Muster

    def restarted_outside(self, starts: list[int]) -> tuple[list[str], list[str]]:
        """Runs the program in one folder. It is killed after the saves from which the job has resumed."""
        folder = self.cluster.top / "outside"
        shutil.copytree(self.workdir, folder)
        launcher = "torchrun --standalone --nproc-per-node 4 " if self.is_gang else ""
        env = {name: value for name, value in self.cluster.env.items() if name in ("PATH", "HOME", "LANG")}
        printed = ""
        for start, end in zip(starts, [*starts[1:], None], strict=True):
            self.set_pace(0 if end is None else 1)
            command = self.command
            if start > 0 and "resume" in self.checkpoint:
                command = self.checkpoint["resume"]
                done = (folder / "out").glob(self.checkpoint["done"])
                env["MUSTER_RESUME_SAVE"] = str(max(done, key=lambda file: file.stat().st_mtime))
            with subprocess.Popen(
                ["/bin/sh", "-c", launcher + command], cwd=folder, env=env | self.env | {"PYTHONUNBUFFERED": "1"},
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            ) as program:
                printed = self.follow(program, end)
            self.assertEqual(steps_in(printed)[:1], [start], printed)
        self.assertEqual(program.returncode, 0, printed)
        return self.result(printed, folder / "out")

    def follow(self, program: subprocess.Popen[bytes], end: int | None) -> str:
        """Returns what the program prints. It is killed when it has done `end` steps."""
        assert program.stdout is not None
        printed = ""
        while more := os.read(program.stdout.fileno(), 1 << 16):
            printed += more.decode(errors="replace")
            done = max(steps_in(printed), default=0)
            if end is not None and done >= end:
                # The processes of torchrun have sessions of their own.
                for pid in with_descendants({program.pid}, parents()):
                    kill(pid)
                break
            if end is not None and done >= end - self.save_steps:
                self.set_pace(min(3, self.save_every))
        return printed


def steps_in(printed: str) -> list[int]:
    return [int(step) for step in PROGRESS.findall(printed)]


def kill(pid: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
