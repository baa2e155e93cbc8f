"""train.py OUT DATA RATE EPOCHS: fits a linear model of the price, and measures it on each fourth row."""

import csv
import json
import pathlib
import sys

out, data, rate, epochs = sys.argv[1], sys.argv[2], float(sys.argv[3]), int(sys.argv[4])
with open(data, newline="") as source:
    rows = [([1, float(r["area"]) / 100, int(r["rooms"]) / 5], float(r["price"])) for r in csv.DictReader(source)]
test, training = rows[::4], [row for number, row in enumerate(rows) if number % 4]
weights = [0.0, 0.0, 0.0]


def miss(features: list[float], price: float) -> float:
    return sum(weight * value for weight, value in zip(weights, features, strict=True)) - price


for _ in range(epochs):
    for features, price in training:
        step = rate * miss(features, price)
        weights = [weight - step * value for weight, value in zip(weights, features, strict=True)]
error = sum(abs(miss(*row)) for row in test) / len(test)
pathlib.Path(out).write_text(json.dumps({"rate": rate, "epochs": epochs, "weights": weights, "error": error}))
