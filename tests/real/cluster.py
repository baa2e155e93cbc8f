"""A small cluster for tests with real programs: `muster dev` in a temporary directory, and its processes.

Everything is waited for and nothing sleeps for a fixed time. Only processes that the cluster started are ended, by
their ID. The tests themselves and the comparison with a run outside of Muster are in real_program.py.
"""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence, Set
from typing import Any, TypeVar

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
BINARY = os.environ.get("MUSTER_BIN", str(REPOSITORY / "target" / "release" / "muster"))
SHARED_MEMORY = pathlib.Path("/dev/shm")
LONG = 120.0  # seconds for a step that takes seconds, because several builds can share the machine

T = TypeVar("T")
Json = dict[str, Any]


def until(what: str, question: Callable[[], T | None], seconds: float = LONG, pause: float = 0.05) -> T:
    """Repeats `question` until its answer is true, and returns the answer."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        answer = question()
        if answer:
            return answer
        time.sleep(pause)
    raise AssertionError(f"waited {seconds:.0f} s for {what}")


class Cluster:
    """One member and its workers in one process, on a free port of the loopback interface."""

    def __init__(self, *options: str) -> None:
        # The path is short, because programs put their sockets below it: a socket's path has at most 107 bytes.
        self.top = pathlib.Path(tempfile.mkdtemp(prefix="mr"))
        # The cluster would read variables of the test run as its own configuration.
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("MUSTER_")}
        self.env["MUSTER_CONFIG_DIR"] = str(self.top / "config")
        self.memory: set[str] = set()
        self.log = self.top / "dev.log"
        self.dev: subprocess.Popen[bytes] | None = None
        try:
            self._start(options)
        except BaseException:
            self.stop()
            raise

    def _start(self, options: Sequence[str]) -> None:
        for _ in range(5):  # another program can take the port first
            with socket.socket() as free:
                free.bind(("127.0.0.1", 0))
                port = free.getsockname()[1]
            command = [BINARY, "dev", "--data-dir", str(self.top / "d"), "--listen", f"127.0.0.1:{port}"]
            with open(self.log, "wb") as log:
                self.dev = dev = subprocess.Popen(
                    [*command, "--notice-sources", "", *options],
                    env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT,
                )
            until("the start of muster dev", lambda: self._ready() or dev.poll() is not None)
            if self._ready():
                return
        raise AssertionError(f"muster dev does not start: {self.log.read_text()}")

    def _ready(self) -> bool:
        return "address:" in self.log.read_text()

    # --- commands

    def muster(self, *arguments: str, codes: Iterable[int] | None = (0,)) -> subprocess.CompletedProcess[str]:
        """Runs one command. Another exit code than `codes` is an error; None accepts every code."""
        done = subprocess.run(
            [BINARY, *arguments], cwd=self.top, env=self.env, stdin=subprocess.DEVNULL, capture_output=True,
            encoding="utf-8", errors="surrogateescape", timeout=2 * LONG,
        )
        if codes is not None and done.returncode not in codes:
            said = f"{done.stderr or done.stdout}\nthe log of the cluster: {self.log.read_text()[-2000:]}"
            raise AssertionError(f"muster {' '.join(arguments)} ended with {done.returncode}: {said}")
        return done

    def json(self, *arguments: str) -> Json:
        document: Json = json.loads(self.muster(*arguments, "--output", "json").stdout)
        return document

    def submit(self, tasks: Json, workdir: pathlib.Path | None = None, name: str = "real") -> str:
        """Submits a job and returns its ID."""
        job: Json = {"name": name, "tasks": tasks}
        if workdir is not None:
            job["workdir"] = str(workdir)
        file = self.top / "job.json"
        file.write_text(json.dumps(job))
        return unwarned(self.muster("submit", str(file))).stdout.strip()

    def attempts(self, job: str) -> list[Json]:
        """The attempts of the job's first task, oldest first."""
        attempts = self.json("show", job)["tasks"][0]["attempts"]
        return sorted(attempts, key=lambda attempt: attempt["number"])

    def before_end(self, job: str, what: str, question: Callable[[], T | None], **timing: float) -> T:
        """Waits until `question` has an answer. Fails as soon as the job has ended without one."""

        def ask() -> T | None:
            state = self.json("show", job)["state"]  # before the question, whose answer could come with the end
            answer = question()
            if not answer and state in ("succeeded", "failed", "cancelled"):
                ends = [(attempt["number"], attempt["cause"]) for attempt in self.attempts(job)]
                raise AssertionError(f"the job {state} without {what}; attempts: {ends}\n{self.logs(job)}")
            return answer

        return until(f"{what} of job {job}", ask, **timing)

    def running(self, job: str, number: int = 1) -> Json:
        """Waits until this attempt runs, and returns it."""

        def question() -> Json | None:
            found = (a for a in self.attempts(job) if a["number"] == number and a["state"] == "running")
            return next(found, None)

        return self.before_end(job, f"a running attempt {number}", question)

    def checkpointed(self, job: str) -> None:
        """Waits until a checkpoint is committed."""
        self.before_end(job, "a checkpoint", lambda: self.json("checkpoint", "list", job)["checkpoints"])

    def logs(self, job: str, *options: str) -> str:
        """What the job has printed until now, on both streams. Before it starts there is nothing."""
        done = self.muster("logs", job, *options, codes=None)
        return done.stdout + done.stderr

    def printed(self, job: str, text: str, number: int = 1) -> str:
        """Waits until this attempt has printed a line with this text, and returns the newest such line."""

        def question() -> str | None:
            lines = self.logs(job, "--attempt", str(number)).splitlines()
            return next((line for line in reversed(lines) if text in line), None)

        return self.before_end(job, f"the line {text!r} in attempt {number}", question)

    def end(self, job: str) -> int:
        """Waits for the end of the job, and returns its exit code."""
        done = self.muster("wait", job, "--timeout", f"{LONG:.0f}s", codes=None)
        return done.returncode or unwarned(done).returncode

    # --- processes and shared memory

    def processes(self) -> set[int]:
        """Processes of tasks: all descendants of the cluster's shims, which inherit orphans too."""
        known = parents()
        shims = {pid for pid in known if self._is_shim(pid)}
        return with_descendants(shims, known) - shims

    def _is_shim(self, pid: int) -> bool:
        words = read(pid, "cmdline").split(b"\0")
        return b"shim" in words[1:2] and any(word.startswith(os.fsencode(self.top)) for word in words)

    def shared_memory(self) -> set[str]:
        """Names in /dev/shm that belong to the tasks: they are in use now, or contain the ID of a task's process.

        They are remembered for `left`, and stop() removes those that stay.
        """
        pids, names = self.processes(), set[str]()
        for pid in pids:
            # Inode numbers, because an attempt can have a /dev/shm of its own.
            mapped = {line.split()[4] for line in read(pid, "maps").decode(errors="replace").splitlines()}
            root = pathlib.Path(f"/proc/{pid}/root{SHARED_MEMORY}")
            with contextlib.suppress(OSError):
                for path in root.rglob("*"):
                    name = path.relative_to(root).parts[0]
                    with contextlib.suppress(OSError):
                        if str(path.stat().st_ino) in mapped or pids & set(map(int, re.findall(r"\d{3,9}", name))):
                            names.add(name)
        self.memory |= names
        return names

    def left(self, ignored: Set[str] = frozenset()) -> list[str]:
        """What is left of tasks that have ended: processes, and those names in /dev/shm that were seen in use."""
        processes = [f"process {pid}: {read(pid, 'cmdline').decode(errors='replace')}" for pid in self.processes()]
        names = sorted(name for name in self.memory - ignored if (SHARED_MEMORY / name).exists())
        return processes + [f"/dev/shm/{name}" for name in names]

    def stop(self) -> None:
        """Ends the server, then its shims, which end their tasks, and then what is left."""
        tasks = []  # descriptors, because the ID of an ended process can be given to another one
        for pid in self.processes():
            with contextlib.suppress(ProcessLookupError):
                tasks.append(os.pidfd_open(pid))
        if self.dev is not None and self.dev.poll() is None:
            self.dev.kill()
            self.dev.wait()
        for ending in (signal.SIGTERM, signal.SIGKILL):
            for pid in self._ours():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, ending)
            with contextlib.suppress(AssertionError):
                until("the end of the cluster", lambda: not self._ours(), 5)
        for task in tasks:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(task, signal.SIGKILL)
            os.close(task)
        for name in self.memory:
            path = SHARED_MEMORY / name
            shutil.rmtree(path, ignore_errors=True) if path.is_dir() else path.unlink(missing_ok=True)
        shutil.rmtree(self.top, ignore_errors=True)

    def _ours(self) -> set[int]:
        """Processes that name the cluster's directory in their command or their environment."""
        top = os.fsencode(self.top) + b"/"
        pids = {int(entry.name) for entry in pathlib.Path("/proc").iterdir() if entry.name.isdigit()}
        return {pid for pid in pids - {os.getpid()} if top in read(pid, "cmdline") or top in read(pid, "environ")}


def unwarned(done: subprocess.CompletedProcess[str]) -> subprocess.CompletedProcess[str]:
    """These programs are used as their authors intend, so a warning about them is wrong."""
    if any(line.startswith("warning:") for line in done.stderr.splitlines()):
        raise AssertionError(f"{done.args}: {done.stderr}")
    return done


def parents() -> dict[int, int]:
    """The parent of each process that has not ended."""
    found: dict[int, int] = {}
    for entry in pathlib.Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                fields = (entry / "stat").read_text(errors="replace").rpartition(")")[2].split()
                if fields[0] != "Z":
                    found[int(entry.name)] = int(fields[1])
    return found


def with_descendants(pids: Set[int], known: dict[int, int]) -> set[int]:
    found = set(pids)
    while more := {pid for pid, parent in known.items() if parent in found} - found:
        found |= more
    return found


def read(pid: int, name: str) -> bytes:
    """A file of /proc; empty if the process has ended or belongs to another user."""
    try:
        return pathlib.Path(f"/proc/{pid}/{name}").read_bytes()
    except OSError:
        return b""
