"""Fits a line with Keras, whose callback BackupAndRestore saves after each epoch and resumes by itself."""

import os

import keras
import numpy

BATCHES = 5


class Progress(keras.callbacks.Callback):
    def on_epoch_begin(self, epoch: int, logs: object = None) -> None:
        self.epoch = epoch

    def on_train_batch_begin(self, batch: int, logs: object = None) -> None:
        print(f"step {self.epoch * BATCHES + batch}")


keras.utils.set_random_seed(1)
features = numpy.random.normal(size=(16 * BATCHES, 8))
model = keras.Sequential([keras.Input((8,)), keras.layers.Dense(1)])
model.compile(optimizer=keras.optimizers.Adam(0.01), loss="mse")
os.makedirs("out", exist_ok=True)
callbacks = [keras.callbacks.BackupAndRestore("out/backup"), keras.callbacks.CSVLogger("out/log.csv", append=True)]
model.fit(features, features.sum(axis=1), batch_size=16, epochs=20, verbose=0, callbacks=[*callbacks, Progress()])
print("result", model.get_weights()[0].flatten().tolist())
