"""A training with torchrun and torch.distributed.checkpoint grows from 2 to 4 workers, and gives one back."""

import itertools
import json
import unittest

from machines import Machines
from resumed_program import SAVE_EVERY, START, ResumedProgram

LAUNCHER = "torchrun --nnodes $NNODES --node-rank $NODE_RANK --master-addr 127.0.0.1 --master-port $MASTER_PORT"
WHOLE_WORKER = {"cpus": 2}
STEPS = 500  # at the pace of the test, they outlast the pause before a move


class Growth(ResumedProgram):
    programs = ("torchrun",)
    project = "dcp"

    def test_gang_grows_to_four_workers_and_gives_one_back(self) -> None:
        cluster = self.cluster
        machines = Machines(cluster)
        self.addCleanup(machines.stop)
        cluster.muster("queue", "set", "default", "--preemption", "on", "--min-run", "1s")
        self.set_pace(SAVE_EVERY)
        task = {
            "run": f"{LAUNCHER} train.py {STEPS}",
            "elastic": {"min": 2, "max": 4, "grow": True},
            "resources": WHOLE_WORKER,
            "checkpoint": {"dir": "out"},
            "env": self.env,
        }
        job = cluster.submit({"train": task}, self.workdir)
        # 1. Two more workers join.
        cluster.running(job)
        for _ in range(2):
            machines.add(WHOLE_WORKER["cpus"])
        self.saved(job, 2)
        # 2. An urgent task takes one of the four, and keeps it.
        file = cluster.top / "urgent.json"
        file.write_text(json.dumps({"priority": 90, "tasks": {"t": {"run": "sleep 3600", "resources": WHOLE_WORKER}}}))
        cluster.running(cluster.muster("submit", str(file)).stdout.strip())
        cluster.running(job, 3)
        self.set_pace(0)
        cluster.muster("wait", job, "--timeout", f"{START:.0f}s")

        ends = [(len(attempt["ranks"]), attempt["state"]) for attempt in cluster.attempts(job)]
        self.assertEqual(ends, [(2, "evicted"), (4, "evicted"), (3, "succeeded")])
        for before, after in itertools.pairwise(self.steps(job, number) for number in (1, 2, 3)):
            self.assertGreater(after[0], before[-1] - self.save_steps, "a complete save was lost")
        result = json.loads(cluster.printed(job, "result", 3).partition("result")[2])
        self.assertEqual(len(result), 12)
        for first, weight in enumerate(result):
            # One step more or less changes a weight by 1 %, and so does the shard of a neighbour.
            self.assertAlmostEqual(weight / ((first + 100) * 1.01**STEPS - 100), 1, places=3)


if __name__ == "__main__":
    unittest.main()
