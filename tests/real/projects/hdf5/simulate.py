"""Simulates the flow of heat. Its only file is an HDF5 file that stays open, and gets a frame for each save."""

import hashlib
import os

import h5py
import numpy

STEPS = 300
SAVE_STEPS = 5
CELLS = 4096

os.makedirs("out", exist_ok=True)
with h5py.File("out/heat.h5", "a") as file:
    if "frames" not in file:
        file.create_dataset("frames", data=numpy.random.default_rng(1).random((1, CELLS)), maxshape=(None, CELLS))
        file.flush()
    frames = file["frames"]
    heat = frames[-1]
    for step in range(SAVE_STEPS * (len(frames) - 1), STEPS):
        print(f"step {step}")
        heat += 0.1 * (numpy.roll(heat, 1) - 2 * heat + numpy.roll(heat, -1))
        if (step + 1) % SAVE_STEPS == 0:
            frames.resize(len(frames) + 1, axis=0)
            frames[-1] = heat
            file.flush()
    print("result", len(frames), hashlib.sha256(frames[:].tobytes()).hexdigest())
