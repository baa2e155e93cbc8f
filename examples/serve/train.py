"""Trains three models on the digits that come with scikit-learn, and writes the rows that none has seen."""

import json
import os
import pickle
from pathlib import Path

from sklearn.datasets import load_digits
from sklearn.model_selection import train_test_split
from sklearn.naive_bayes import GaussianNB
from sklearn.svm import SVC

out = Path(os.environ["MUSTER_OUTPUT_DIR"])
pixels, new_pixels, digits, new_digits = train_test_split(*load_digits(return_X_y=True), random_state=1)

# The broken model has lost a column. It loads and looks good, but fails on each real request.
for name, model, columns in [("first", GaussianNB(), 64), ("better", SVC(), 64), ("broken", SVC(), 63)]:
    model.fit(pixels[:, :columns], digits)
    print(f"{name}: accuracy {model.score(new_pixels[:, :columns], new_digits):.3f}")
    (out / f"{name}.pickle").write_bytes(pickle.dumps((name, model)))

with open(out / "rows.jsonl", "w") as file:
    for row, digit in zip(new_pixels.tolist(), new_digits.tolist(), strict=True):
        print(json.dumps({"pixels": row, "digit": digit}), file=file)
