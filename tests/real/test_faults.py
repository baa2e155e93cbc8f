"""Seven faults in the Trainer, Lightning, FSDP2 and JAX, with the culprit that Muster names: `make test-faults`.

Two more trainings check the effective time, and that long healthy pauses stop nothing. These variables select:

    FRAMEWORKS=trainer,jax  FAULTS=loader,save,effective,healthy  SEED=7  MISSES=folder

START=5m gives a slow or busy machine more time for the imports.

The imports of a training need all processors of a small machine, and a hang needs none. So one training starts at a
time, and the next one follows as soon as it has its fault.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import enum
import itertools
import os
import pathlib
import random
import re
import statistics
import sys
import threading
import time
import unittest
from collections.abc import Iterable, Iterator

from cluster import REPOSITORY, Json, until
from framework_run import FRAMEWORKS, FaultOrder, FrameworkRun, framework_run
from real_program import RealProgram

# The hang at the start comes first, because it takes longest to be noticed.
FAULTS = ("start", "exception", "kill", "sigstop", "loader", "save", "loop")
SEED = os.environ.get("SEED") or str(int(time.time()))
MISSES = pathlib.Path(os.environ.get("MISSES") or REPOSITORY / "target" / "faults").resolve() / SEED
STALL = {"after": "12s", "start": os.environ.get("START") or "150s", "action": "restart"}
PATIENCE = {"seconds": 600.0, "pause": 1.0}
STARTING = threading.Lock()


class Verdict(enum.Enum):
    RIGHT = "right"
    NONE = "none"
    WRONG = "wrong"
    BROKEN = "broken"  # the training has not come to its fault, or has not ended


def selected(variable: str, known: Iterable[str]) -> list[str]:
    names = list(known)
    wanted = os.environ.get(variable, "").replace(",", " ").split() or names
    if unknown := set(wanted) - set(names):
        raise ValueError(f"{variable} has {', '.join(sorted(unknown))}; it takes {', '.join(names)}")
    return [name for name in names if name in wanted]


def say(text: str) -> None:
    sys.stderr.write(f"{text}\n")


def random_order(name: str, fault: str) -> FaultOrder:
    """A pair gets the same order from a seed, whichever other pairs are selected."""
    framework, dice = FRAMEWORKS[name], random.Random(f"{SEED} {name} {fault}")
    node, local = dice.randrange(framework.nodes), dice.randrange(framework.processes)
    order = FaultOrder(fault, node, local, dice.randint(12, 30))
    return order._replace(node=0, local=0) if fault == "save" and framework.only_first_saves else order


@contextlib.contextmanager
def in_turn(name: str, label: str) -> Iterator[tuple[FrameworkRun, contextlib.ExitStack]]:
    """A run, and its turn to start, which it closes when the next one may. A failure keeps its evidence."""
    with contextlib.ExitStack() as turn:
        turn.enter_context(STARTING)
        with framework_run(name) as run:
            try:
                yield run, turn
            except AssertionError:
                run.keep(MISSES / label)
                raise


def ended(run: FrameworkRun) -> Json:
    def question() -> Json | None:
        job = run.cluster.json("show", run.job)
        return job if job["state"] in ("succeeded", "failed", "cancelled") else None

    return until(f"the end of job {run.job}", question, **PATIENCE)


def wait_until_idle(run: FrameworkRun) -> None:
    ticks = [run.ticks()]

    def is_idle() -> bool:
        ticks.append(run.ticks())
        return len(ticks) > 3 and ticks[-1] - ticks[-3] < 20

    until("the end of the imports", is_idle, **PATIENCE)


def judge(run: FrameworkRun, attempt: Json, order: FaultOrder, fired: Json) -> Verdict:
    """Each name that Muster gives must be right. On a worker with several processes, it must name the process too."""
    suspects = [it for it in run.cluster.json("ranks", run.job)["ranks"] if it["suspect"]]
    texts = " ".join([attempt.get("cause_text") or "", *(it["suspect"] for it in suspects)])
    processes = re.findall(r"\b(global rank|local rank|pid) (\d+)", texts)
    right = {
        "global rank": {order.node * run.framework.processes + order.local},
        "local rank": {order.local},
        "pid": {fired["pid"], fired["blocked"]},  # a stuck loader may stand for the process that waits for it
    }
    ranks = {attempt.get("failed_rank"), *(it["rank"] for it in suspects)}
    if ranks - {None, order.node} or any(int(number) not in right[kind] for kind, number in processes):
        return Verdict.WRONG
    is_named = attempt.get("failed_rank") is not None and (processes or run.framework.processes == 1)
    return Verdict.RIGHT if is_named else Verdict.NONE


def try_pair(name: str, fault: str) -> Verdict:
    order, label = random_order(name, fault), f"{name}-{fault}"
    try:
        with in_turn(name, label) as (run, turn):
            run.submit({"stall": STALL, "retry": {"attempts": 1}}, {}, order)
            fired = run.cluster.before_end(run.job, "the fault", run.fired, **PATIENCE)
            if fault == "start":
                wait_until_idle(run)
            turn.close()
            attempt = ended(run)["tasks"][0]["attempts"][0]
            verdict = judge(run, attempt, order, fired)
            say(f"{label}: {verdict.value} after {time.time() - fired['time']:.0f} s; {order}, pid {fired['pid']}")
            if verdict is not Verdict.RIGHT:
                run.keep(MISSES / label)
            return verdict
    except AssertionError as error:
        say(f"{label}: {str(error)[:2000]}")
        return Verdict.BROKEN


def kept_seconds(stamps: list[tuple[int, float]]) -> float:
    """The duration of all steps. Of a step that was repeated, only the last time counts."""
    durations: dict[int, float] = {}
    for (before, began), (step, end) in itertools.pairwise(stamps):
        if step == before + 1:
            durations[step] = end - began
        else:
            durations.pop(step, None)
    # The first step of an attempt has no stamp at its beginning.
    unknown = len({step for step, _ in stamps}) - len(durations)
    return sum(durations.values()) + unknown * statistics.median(durations.values())


def check_effective_time() -> None:
    with in_turn("trainer", "effective") as (run, turn):
        task = {"metrics": {"tensorboard": "runs"}, "retry": {"attempts": 2, "backoff": {"initial": "100ms"}}}
        settings = {"steps": 240, "save_every": 40, "step_seconds": 0.5, "tensorboard": True}
        began = time.time()
        run.submit(task, settings, random_order("trainer", "kill")._replace(step=110))
        run.cluster.before_end(run.job, "a step", run.stamps, **PATIENCE)
        turn.close()
        job = ended(run)
        own = 100 * kept_seconds(run.stamps()) / (time.time() - began)
        shown = job["tasks"][0]["effective_time"]["percent"]
        say(f"effective time: {shown:.1f} % in show, {own:.1f} % by the program's time stamps")
        assert (job["state"], len(job["tasks"][0]["attempts"])) == ("succeeded", 2), job
        assert abs(shown - own) <= 5, f"show has {shown:.1f} %, and the program {own:.1f} %"


def check_healthy_pauses() -> None:
    with in_turn("fsdp2", "healthy") as (run, turn):
        task = {"stall": {"early": True, "after": "10m", "action": "restart"}, "retry": {"attempts": 1}}
        run.submit(task, {"steps": 20, "compile_seconds": 30, "evaluation_seconds": 45})
        run.cluster.before_end(run.job, "a step", run.stamps, **PATIENCE)
        turn.close()
        job = ended(run)
        say(f"a training with a long compilation and a long evaluation: {job['state']}")
        assert (job["state"], len(job["tasks"][0]["attempts"])) == ("succeeded", 1), job


CHECKS = {"effective": check_effective_time, "healthy": check_healthy_pauses}


class Faults(RealProgram):
    programs = ("torchrun", "py-spy")
    modules = ("transformers", "accelerate", "lightning", "tensorboard")

    def setUp(self) -> None:
        self.frameworks = selected("FRAMEWORKS", FRAMEWORKS)
        self.faults = selected("FAULTS", [*FAULTS, *CHECKS])
        if "jax" in self.frameworks and "MUSTER_TEST_JAX" not in os.environ:
            self.skipTest("MUSTER_TEST_JAX has no Python with JAX; scripts/suites/test-real.sh sets it")

    def test_culprits_effective_time_and_healthy_pauses(self) -> None:
        say(f"\nSEED={SEED}; the evidence of each miss goes to {MISSES}")
        faults = [fault for fault in self.faults if fault in FAULTS]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            try:
                checks = {name: pool.submit(check) for name, check in CHECKS.items() if name in self.faults}
                pairs = [(name, fault) for fault in faults for name in self.frameworks]
                verdicts = dict(zip(pairs, pool.map(lambda pair: try_pair(*pair), pairs), strict=True))
            except BaseException:
                pool.shutdown(cancel_futures=True)
                raise
        rows = [["", *faults], *([name, *(verdicts[name, it].value for it in faults)] for name in self.frameworks)]
        say("\n".join("".join(cell.ljust(11) for cell in row).rstrip() for row in rows))
        counts = {verdict: list(verdicts.values()).count(verdict) for verdict in Verdict}
        say(", ".join(f"{count} {verdict.value}" for verdict, count in counts.items()))
        for name, check in checks.items():
            with self.subTest(name):
                check.result()
        self.assertEqual((counts[Verdict.WRONG], counts[Verdict.BROKEN]), (0, 0), "wrong, and broken")
        self.assertGreaterEqual(counts[Verdict.RIGHT], 0.9 * len(pairs))


if __name__ == "__main__":
    unittest.main()
