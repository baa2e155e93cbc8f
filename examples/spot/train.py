"""Trains a neural network on handwritten digits. It saves after each epoch, and can resume from a save."""

import argparse
import pickle
import time
from pathlib import Path

from sklearn.datasets import load_digits
from sklearn.neural_network import MLPClassifier

EPOCHS = 40

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--resume", type=Path, help="continue from this save")
args = parser.parse_args()

images, labels = load_digits(return_X_y=True)
last = Path("checkpoints/last.pkl")
last.parent.mkdir(exist_ok=True)
epoch, model = 0, MLPClassifier(random_state=0)
if args.resume:
    epoch, model = pickle.loads(args.resume.read_bytes())
    print(f"resuming after epoch {epoch}", flush=True)

while epoch < EPOCHS:
    model.partial_fit(images[:1500], labels[:1500], classes=range(10))
    epoch += 1
    accuracy = model.score(images[1500:], labels[1500:])
    print(f"epoch={epoch} loss={model.loss_:.3f} accuracy={accuracy:.3f}", flush=True)
    # A rename replaces the old save at once, so an interruption never leaves half of a file.
    unfinished = last.with_suffix(".tmp")
    unfinished.write_bytes(pickle.dumps((epoch, model)))
    unfinished.replace(last)
    time.sleep(1)  # the data set is small: this leaves time to interrupt the training

Path("model.pkl").write_bytes(pickle.dumps(model))
