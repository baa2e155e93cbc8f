"""Searches with Optuna, which keeps its study in an SQLite database. A trial has five steps."""

import hashlib
import os

import optuna

TRIALS = 40
STEPS = 5


def complete() -> list[optuna.trial.FrozenTrial]:
    return study.get_trials(states=[optuna.trial.TrialState.COMPLETE])


def print_progress(*_: object) -> None:
    print(f"step {STEPS * len(complete())}")


def objective(trial: optuna.Trial) -> float:
    rate = trial.suggest_float("rate", 0.001, 1, log=True)
    weight = trial.suggest_float("start", -5, 5)
    for step in range(1, STEPS):
        weight -= rate * 2 * (weight - 1)
        print(f"step {STEPS * len(complete()) + step}")
    return (weight - 1) ** 2


optuna.logging.set_verbosity(optuna.logging.WARNING)
os.makedirs("out", exist_ok=True)
study = optuna.create_study(study_name="line", storage="sqlite:///out/study.db", load_if_exists=True)
# An interrupted trial stays in the state RUNNING, and must not affect the next ones.
study.sampler = optuna.samplers.TPESampler(seed=len(complete()), constant_liar=False)
print_progress()
study.optimize(objective, n_trials=TRIALS - len(complete()), callbacks=[print_progress])
trials = [(trial.params, trial.value) for trial in complete()]
print("result", len(trials), study.best_params, hashlib.sha256(repr(trials).encode()).hexdigest())
