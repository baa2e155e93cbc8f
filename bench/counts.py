#!/usr/bin/env python3
"""Prints the budget of one task, and compares its counts with bench/ranges/counts.toml.

One member and one worker with one core run an array of /bin/true, so the tasks run one after another.
No time is measured. The exit code is 1 if a count is outside its range. A count that this machine
cannot measure is skipped with the reason. docs/src/contributing/benchmarks.md describes the method.
"""

import argparse
import bisect
import contextlib
import json
import os
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import tomllib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
BINARY = os.environ.get("MUSTER_BIN", str(HERE.parent / "target/release/muster"))
LIMIT = 120  # seconds for one step
PROGRAM = "/bin/true"
WARM_UP = 12  # tasks that create the cgroups and directories which later ones reuse
WINDOW = 4  # tasks whose calls are added up, because the work for a task overlaps with the next one
COMMANDS = 9
Figures = dict[str, float]

SYNCS = {"fsync", "fdatasync", "sync", "syncfs", "sync_file_range", "msync"}
WRITES = {"write", "writev", "pwrite64", "pwritev", "sendto", "sendmsg"}
READS = {"read", "readv", "recvfrom", "recvmsg"}
# How often threads wait, wake each other and get memory depends on the load of the machine.
UNSTEADY = re.compile(
    r"futex|epoll_p?wait|p?poll|sched_yield|.*nanosleep|clock_gettime|gettid|restart_syscall"
    r"|brk|mmap|munmap|mremap|mprotect|madvise"
)
LOG = re.compile(r"/log/\d+\.log>")
LINE = re.compile(r"(\d+\.\d+) (\w+)\((.*)\) += (-?\d+|0x|\?)")
# File systems on which a worker remembers empty directories, as `stat -f` names them.
LOCAL = {"ext2/ext3", "xfs", "btrfs", "zfs", "tmpfs", "overlayfs"}

# Counts the calls of the allocator in a file for each process, which is readable while it runs.
COUNTER = r"""
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>
void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);
static long early, *count = &early;
__attribute__((constructor)) static void start(void) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", getenv("ALLOCATIONS"), getpid());
    int file = open(path, O_RDWR | O_CREAT, 0600);
    if (file < 0 || ftruncate(file, sizeof early)) abort();
    count = mmap(0, sizeof early, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
}
#define COUNTED(call) (__atomic_fetch_add(count, 1, __ATOMIC_RELAXED), call)
void *malloc(size_t size) { return COUNTED(__libc_malloc(size)); }
void *calloc(size_t items, size_t size) { return COUNTED(__libc_calloc(items, size)); }
void *realloc(void *old, size_t size) { return COUNTED(__libc_realloc(old, size)); }
"""


class Skipped(Exception):
    """This machine cannot measure a group of counts."""


@dataclass(frozen=True)
class Call:
    at: float
    name: str
    arguments: str
    result: int

    def is_steady(self) -> bool:
        """Whether the call is the same under any load and with both versions of cgroups."""
        is_cgroup = "/sys/fs/cgroup" in self.arguments and not self.name.startswith("clone")
        return not (UNSTEADY.fullmatch(self.name) or "[eventfd]" in self.arguments or is_cgroup)

    def is_task(self) -> bool:
        return self.name == "execve" and self.arguments.startswith(f'"{PROGRAM}"')


def parse(text: str) -> list[Call]:
    """The calls in the output of strace for one thread. The result of a failed call is 0."""
    found = filter(None, map(LINE.match, text.splitlines()))
    return [Call(float(m[1]), m[2], m[3], int(m[4]) if m[4].isdigit() else 0) for m in found]


def processes(threads: dict[int, list[Call]], pid: int) -> Iterator[list[Call]]:
    """The calls of a process with all its threads, and then those of each descendant."""
    own: list[Call] = []
    others: list[int] = []
    todo = [pid]
    while todo:
        calls = threads.get(todo.pop(), [])
        own += calls
        for call in calls:
            if call.name in ("clone", "clone3", "fork", "vfork") and call.result:
                (todo if "CLONE_THREAD" in call.arguments else others).append(call.result)
    yield own
    for other in others:
        yield from processes(threads, other)


def typical(amounts: Iterable[tuple[float, int]], edges: list[float]) -> float:
    """The median of the sums between two neighbouring times. Rare work of timers does not change it."""
    sums: Counter[int] = Counter()
    for at, amount in amounts:
        sums[bisect.bisect_right(edges, at)] += amount
    return statistics.median(sums[number] for number in range(1, len(edges)))


def children(pid: int) -> list[int]:
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            if int(stat.read_text().rpartition(") ")[2].split()[1]) == pid:
                found.append(int(stat.parent.name))
    return found


class Cluster:
    """A member, and later a worker. `wrapper` returns the command that starts each of them."""

    def __init__(self, top: Path, wrapper: Callable[[str], list[str]]) -> None:
        self.top, self.wrapper = top, wrapper
        self.daemons: dict[str, subprocess.Popen[bytes]] = {}
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.address = f"127.0.0.1:{free.getsockname()[1]}"
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("MUSTER_")}
        self.env["MUSTER_CONFIG_DIR"] = str(top / "config")

    def muster(self, *arguments: str) -> str:
        token = (self.top / "member/secrets/user-token").read_text().strip()
        env = self.env | {"MUSTER_ADDRESS": self.address, "MUSTER_TOKEN": token}
        return output([BINARY, *arguments], env)

    def start(self, name: str, arguments: list[str], is_ready: Callable[[], bool]) -> None:
        command = [*self.wrapper(name), BINARY, *arguments, "--data-dir", str(self.top / name)]
        log = self.top / f"{name}.log"
        with log.open("w") as file:
            daemon = subprocess.Popen(command, env=self.env, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.daemons[name] = daemon
        end = time.monotonic() + LIMIT
        while daemon.poll() is None and time.monotonic() < end:
            with contextlib.suppress(OSError, RuntimeError):
                if is_ready():
                    return
            time.sleep(0.05)
        raise RuntimeError(f"the {name} did not start:\n{log.read_text()}")

    def start_member(self) -> None:
        arguments = ["coordinator", "--bootstrap", "--listen", self.address]
        self.start("member", arguments, lambda: bool(self.muster("workers", "-o", "json")))

    def start_worker(self) -> None:
        arguments = ["worker", "--name", "w1", "--cpus", "1", "--isolation", "none", "--notice-sources", ""]
        arguments += ["--join", self.address, "--join-token-file", str(self.top / "member/join-token")]
        self.start("worker", arguments, lambda: '"ready"' in self.muster("workers", "-o", "json"))

    def submit(self, tasks: int, *options: str) -> str:
        file = self.top / "job.json"
        file.write_text(json.dumps({"name": "array", "tasks": {"t": {"run": [PROGRAM], "array": f"1-{tasks}"}}}))
        return self.muster("submit", *options, str(file)).strip()

    def run(self, tasks: int) -> None:
        self.muster("wait", self.submit(tasks))

    def pid(self, name: str) -> int:
        """The process of Muster, which is a child if strace has started it."""
        daemon = self.daemons[name]
        return next(iter(children(daemon.pid)), daemon.pid) if self.wrapper(name)[0] == "strace" else daemon.pid

    def close(self) -> None:
        for name, daemon in reversed(self.daemons.items()):
            if daemon.poll() is not None:
                continue
            pid = self.pid(name)
            shims = children(pid)
            os.kill(pid, signal.SIGKILL)
            # A shim would wait for the next agent. After SIGTERM it removes its cgroups.
            for shim in shims:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(shim, signal.SIGTERM)
            daemon.wait(LIMIT)


def output(command: list[str], env: dict[str, str] | None = None) -> str:
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=LIMIT, check=False)
    if done.returncode:
        raise RuntimeError(f"`{' '.join(command)}` ended with {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def need(*command: str) -> None:
    """Skips a group of counts if its tool does not work here."""
    if not shutil.which(command[0]):
        raise Skipped(f"{command[0]} is not installed")
    try:
        output(list(command))
    except RuntimeError as error:
        raise Skipped(str(error)) from error


def traced(top: Path, args: argparse.Namespace) -> Iterator[tuple[str, float]]:
    """System calls, syncs and bytes, from the output of strace."""
    need("strace", "-o", os.devnull, PROGRAM)
    strace = ["strace", "-ff", "-qq", "-ttt", "-yy", "-s0", "-e", "signal=none", "-o"]
    with contextlib.closing(Cluster(top, lambda _: [*strace, str(top / "trace")])) as cluster:
        cluster.start_member()
        job = cluster.submit(1, "--hold")
        # Without a worker, each of these commands is one batch of the log.
        commands = [time.time()]
        for _ in range(COMMANDS):
            cluster.muster("hold", job)
            commands.append(time.time())
        cluster.start_worker()
        cluster.run(WARM_UP)
        # The agent reads a directory for each task until its last change is 0.1 s old.
        settled = time.time() + 0.2
        while time.time() < settled:
            cluster.run(1)
        began = time.time()
        cluster.run(args.tasks + 1)
        pids = cluster.pid("member"), cluster.pid("worker")
    threads = {int(file.suffix[1:]): parse(file.read_text(errors="replace")) for file in top.glob("trace.*")}
    member = next(processes(threads, pids[0]))
    agent, *others = processes(threads, pids[1])
    shim: list[Call] = []
    child: list[Call] = []
    starts = []
    for calls in others:
        at = next((number for number, call in enumerate(calls) if call.is_task()), None)
        if at is None:
            shim += calls
        else:
            child += calls[: at + 1]
            starts.append(calls[at].at)
    edges = sorted(at for at in starts if at > began)[::WINDOW]

    def each(calls: Iterable[Call], is_bytes: bool = False) -> float:
        return typical(((call.at, call.result if is_bytes else 1) for call in calls), edges) / WINDOW

    syncs = [call for call in member if call.name in SYNCS]
    for name, file in ("syncs", ""), ("log_syncs", LOG.pattern), ("promised_syncs", "/promised>"):
        yield f"{name}_per_batch", typical(((c.at, 1) for c in syncs if re.search(file, c.arguments)), commands)
    yield "member_syncs", each(syncs)
    yield "worker_syncs", each(call for call in agent + shim if call.name in SYNCS)
    yield "log_bytes", each((c for c in member if c.name in WRITES and LOG.search(c.arguments)), True)
    wire = [call for call in agent if re.match(r"\d+<TCP", call.arguments)]
    yield "wire_bytes_to_worker", each((call for call in wire if call.name in READS), True)
    yield "wire_bytes_from_worker", each((call for call in wire if call.name in WRITES), True)

    skipped = {}
    if (kind := output(["stat", "-f", "-c", "%T", str(top)]).strip()) not in LOCAL:
        skipped["agent"] = f"on {kind}, the agent reads all directories of each task"
    if not any("/sys/fs/cgroup" in call.arguments for call in shim if call.at > edges[0]):
        skipped = dict.fromkeys(["agent", "shim"], "without cgroups, each task has its own shim")
    for name, calls in ("member", member), ("agent", agent), ("shim", shim), ("child", child):
        yield f"{name}_all_calls", each(calls)
        if name in skipped:
            print(f"skipped: {name}_calls: {skipped[name]}")
        else:
            yield f"{name}_calls", each(call for call in calls if call.is_steady())
        if args.calls:
            means = Counter(call.name for call in calls if edges[0] <= call.at < edges[-1]).most_common(20)
            print(f"{name}:", ", ".join(f"{call} {n / WINDOW / (len(edges) - 1):.1f}" for call, n in means))


def switches(pid: int) -> int:
    total = 0
    for status in Path(f"/proc/{pid}/task").glob("*/status"):
        with contextlib.suppress(OSError):
            total += sum(map(int, re.findall(r"ctxt_switches:\s+(\d+)", status.read_text())))
    return total


def untraced(top: Path, args: argparse.Namespace) -> Iterator[tuple[str, float]]:
    """Allocations and context switches, in a cluster without strace, which would add switches."""
    need("cc", "--version")
    (top / "counter.c").write_text(COUNTER)
    need("cc", "-O", "-shared", "-fPIC", "-o", str(top / "counter.so"), str(top / "counter.c"))
    wrapper = ["env", f"LD_PRELOAD={top}/counter.so", f"ALLOCATIONS={top}"]
    with contextlib.closing(Cluster(top, lambda _: wrapper)) as cluster:
        cluster.start_member()
        cluster.start_worker()
        cluster.run(WARM_UP)
        pids = {"member": cluster.pid("member"), "agent": cluster.pid("worker")}
        if shims := children(pids["agent"]):
            pids["shim"] = shims[0]

        def totals() -> Figures:
            found: Figures = {f"{name}_switches": switches(pid) for name, pid in pids.items()}
            for name, pid in pids.items():
                with contextlib.suppress(FileNotFoundError):
                    found[f"{name}_allocations"] = int.from_bytes((top / str(pid)).read_bytes(), sys.byteorder)
            return found

        # The difference of two arrays has no share of the submission.
        first = totals()
        cluster.run(WARM_UP)
        second = totals()
        cluster.run(WARM_UP + args.tasks)
        for name, third in totals().items():
            yield name, (third - 2 * second[name] + first[name]) / args.tasks


def instructions(top: Path, _: argparse.Namespace) -> Iterator[tuple[str, float]]:
    """Instructions of `muster --version`, with those of the dynamic linker."""
    valgrind = ["valgrind", "--tool=cachegrind", "--cache-sim=no", f"--cachegrind-out-file={top}/out"]
    need(*valgrind, PROGRAM)
    # Reading the symbols would take valgrind longer than the run.
    need("strip", "-o", str(top / "muster"), BINARY)
    output([*valgrind, str(top / "muster"), "--version"], {"PATH": os.environ["PATH"]})
    yield "version_instructions", int((top / "out").read_text().rpartition("summary:")[2])


def verdict(value: float, expected: dict[str, float]) -> tuple[str, bool]:
    """The text of a range, and whether the value is in it."""
    least, most = expected.get("at_least", 0), expected.get("at_most", float("inf"))
    text = f"{least} to {most}" if least != most else str(most)
    return (text, least <= value <= most) if expected else ("", True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=60, help="measured tasks (default: %(default)s)")
    parser.add_argument("--calls", action="store_true", help="also list the system calls of each process")
    parser.add_argument("--short", action="store_true", help="only the counts that do not depend on optimisation")
    args = parser.parse_args()
    if args.tasks < WINDOW:
        parser.error(f"--tasks must be at least {WINDOW}")
    figures: Figures = {}
    measures = ("calls, syncs, bytes", traced), ("allocations", untraced), ("instructions", instructions)
    for what, measure in measures[:1] if args.short else measures:
        with tempfile.TemporaryDirectory(prefix="muster-counts-") as top:
            try:
                figures.update(measure(Path(top).resolve(), args))
            except Skipped as reason:
                print(f"skipped: {what}: {reason}")
    ranges = tomllib.loads((HERE / "ranges/counts.toml").read_text())
    print(f"{'COUNT':24}{'VALUE':>12}  EXPECTED")
    failed = []
    for name, value in figures.items():
        text, holds = verdict(value, ranges.get(name, {}).get("expected", {}))
        print(f"{name:24}{value:12.1f}  {text:20}{'' if holds else 'no'}".rstrip())
        failed += [] if holds else [name]
    if failed:
        print(f"error: outside of bench/ranges/counts.toml: {', '.join(failed)}", file=sys.stderr)
        print("hint: bench/counts.py --calls lists the system calls of each process", file=sys.stderr)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
