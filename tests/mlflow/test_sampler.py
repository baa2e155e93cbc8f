"""The sampler with the real Optuna. `make test-tune` runs this."""

import math
import unittest

from muster.sampler import suggest

PARAMS = {"rate": {"log": [1e-5, 1]}, "drop": {"range": [0, 0.5]}, "units": {"int": [8, 64]}, "any": [1, True, [2]]}


def search(goal, trials):
    return {"goal": goal, "seed": 2**63, "index": len(trials), "params": PARAMS, "trials": trials}


class Sampler(unittest.TestCase):
    def test_sampler_learns_and_repeats_itself_after_an_eviction(self):
        for goal, sign in (("min", 1), ("max", -1)):
            trials = []
            for index in range(40):
                values = suggest(search(goal, trials))
                miss = abs(math.log10(values["rate"]) + 4)
                state = "running" if index == 3 else "succeeded" if miss < 1 else "pruned" if miss < 3 else "failed"
                trials.append({"index": index, "state": state, "values": values, "value": sign * miss, "step": 2})
            self.assertGreater(sum(trial["state"] == "succeeded" for trial in trials[20:]), 12)
            self.assertEqual(suggest(search(goal, trials)), suggest(search(goal, trials[::-1])))

    def test_sampler_goes_on_without_any_value(self):
        trials = []
        for index, state in enumerate(["failed", "succeeded", "pruned"] * 5):
            values = suggest(search("min", trials))
            trials.append({"index": index, "state": state, "values": values, "value": None, "step": None})
        self.assertEqual(len({trial["values"]["rate"] for trial in trials}), 15)

    def test_sampler_repeats_no_values_while_others_are_left(self):
        params = {"a": [1, 2, 3], "b": ["x", "y", "z"], "c": {"int": [1, 3]}}
        trials = []
        for index in range(28):
            values = suggest({**search("min", trials), "params": params})
            trials.append({"index": index, "state": "succeeded", "values": values, "value": values["a"], "step": 1})
        self.assertEqual(len({tuple(sorted(trial["values"].items())) for trial in trials[:27]}), 27)
