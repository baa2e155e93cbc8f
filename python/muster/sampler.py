"""The task of `sampler: optuna`: tells Optuna the trials so far, and asks for the values of the next one.

It keeps nothing between trials, because the cluster has them all. After an eviction it starts again.
"""

from __future__ import annotations

import importlib
import itertools
import json
import os
import random
import sys
from typing import Any

from . import task

# How often Optuna is asked for values that no trial has had.
_ASKS = 10


def _distribution(optuna: Any, space: Any) -> Any:
    if isinstance(space, list):
        # As text, because Optuna takes only scalars, and Python does not tell 1 from true.
        return optuna.distributions.CategoricalDistribution([json.dumps(one, sort_keys=True) for one in space])
    ((kind, (low, high)),) = space.items()
    if kind == "int":
        return optuna.distributions.IntDistribution(int(low), int(high))
    return optuna.distributions.FloatDistribution(low, high, log=kind == "log")


def _key(values: dict[str, Any]) -> str:
    return json.dumps(values, sort_keys=True)


def _untried(params: dict[str, Any], tried: set[str], seed: int) -> dict[str, Any] | None:
    """A combination that no trial has had. None if all are tried, or if a range has real numbers."""
    lists: list[list[Any]] = []
    for space in params.values():
        if isinstance(space, list):
            lists.append(list({json.dumps(one, sort_keys=True): one for one in space}.values()))
        elif "int" in space:
            low, high = map(int, space["int"])
            lists.append(list(range(low, high + 1)[: len(tried) + 1]))
        else:
            return None
    chance = random.Random(seed)
    for one in lists:
        chance.shuffle(one)
    rows = ({name: row[at] for at, name in enumerate(params)} for row in itertools.product(*lists))
    return next((row for row in rows if _key(row) not in tried), None)


def suggest(search: dict[str, Any]) -> dict[str, Any]:
    """The values of the next trial. The same `search` gives the same values."""
    optuna = importlib.import_module("optuna")
    optuna.logging.set_verbosity(optuna.logging.WARNING)
    spaces = {name: _distribution(optuna, space) for name, space in sorted(search["params"].items())}
    choices = {name for name in spaces if isinstance(search["params"][name], list)}
    # `constant_liar` keeps new trials away from those that still run.
    seed = (search["seed"] * 1_000_003 + search["index"]) % 2**32
    sampler = optuna.samplers.TPESampler(seed=seed, constant_liar=True)
    study = optuna.create_study(direction=f"{search['goal']}imize", sampler=sampler)
    states = optuna.trial.TrialState
    for trial in sorted(search["trials"], key=lambda trial: trial["index"]):
        params = {}
        for name, space in spaces.items():
            value = trial["values"][name]
            # Rounding can move a number out of its range.
            params[name] = (
                json.dumps(value, sort_keys=True) if name in choices else min(max(value, space.low), space.high)
            )
        # Optuna ignores failed trials, and would try their values again. Pruned ones without a value rank last.
        told = {"state": states.RUNNING if trial["state"] == "running" else states.PRUNED}
        if trial["value"] is not None and trial["state"] == "succeeded":
            told = {"state": states.COMPLETE, "value": trial["value"]}
        elif trial["value"] is not None and trial["state"] == "pruned":
            told["intermediate_values"] = {int(trial["step"] or 0): trial["value"]}
        study.add_trial(optuna.trial.create_trial(params=params, distributions=spaces, **told))
    tried = {_key({name: trial["values"][name] for name in spaces}) for trial in search["trials"]}
    for _ in range(_ASKS):
        asked = study.ask(spaces).params
        values = {name: json.loads(value) if name in choices else value for name, value in asked.items()}
        if _key(values) not in tried:
            return values
    return _untried(search["params"], tried, seed) or values


def main() -> None:
    if "MUSTER_SEARCH" not in os.environ:
        sys.exit("error: MUSTER_SEARCH is not set\nhint: a task with `search: {sampler: optuna}` starts this program")
    try:
        values = suggest(json.loads(os.environ["MUSTER_SEARCH"]))
    except ModuleNotFoundError as error:
        sys.exit(f"error: {sys.executable} has no {error.name}\nhint: add optuna to the `packages` of the search task")
    (task.output_dir() / "values.json").write_text(json.dumps([values]), encoding="utf-8")


if __name__ == "__main__":
    main()
