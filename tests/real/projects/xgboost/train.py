"""Fits trees with XGBoost, which saves `model_N.ubj` with its callback TrainingCheckPoint."""

import hashlib
import pathlib

import numpy
import xgboost

ROUNDS = 100


class Progress(xgboost.callback.TrainingCallback):
    def before_iteration(self, model: xgboost.Booster, epoch: int, evals_log: object) -> bool:
        print(f"step {model.num_boosted_rounds()}")
        return False


features = numpy.random.default_rng(1).normal(size=(200, 4))
data = xgboost.DMatrix(features, label=numpy.sin(features).sum(axis=1))
out = pathlib.Path("out")
out.mkdir(exist_ok=True)
last = max(out.glob("model_*.ubj"), key=lambda file: file.stat().st_mtime, default=None)
done = xgboost.Booster(model_file=last).num_boosted_rounds() if last else 0
model = xgboost.train(
    {"max_depth": 3, "subsample": 0.8, "nthread": 1}, data, ROUNDS - done, xgb_model=last,
    callbacks=[Progress(), xgboost.callback.TrainingCheckPoint(out, interval=5)],
)
print("result", model.num_boosted_rounds(), hashlib.sha256(model.predict(data).tobytes()).hexdigest())
