"""Fits trees with CatBoost, which saves a snapshot after each tree and resumes from it by itself."""

import hashlib
import types

import catboost
import numpy


class Progress:
    def after_iteration(self, info: types.SimpleNamespace) -> bool:
        # The snapshot of this tree follows the callback.
        for name, metrics in sorted(info.metrics.items()):
            print(f"step {info.iteration - 1}, {name} {metrics['RMSE'][-1]:.4f}")
        return True


features = numpy.random.default_rng(1).normal(size=(300, 4))
labels = numpy.sin(features).sum(axis=1)
model = catboost.CatBoostRegressor(iterations=60, depth=3, learning_rate=0.1, thread_count=1, train_dir="out")
model.fit(
    features[:200], labels[:200], eval_set=(features[200:], labels[200:]), verbose=False, callbacks=[Progress()],
    save_snapshot=True, snapshot_interval=0,
)
print("result", model.tree_count_, hashlib.sha256(model.predict(features).tobytes()).hexdigest())
