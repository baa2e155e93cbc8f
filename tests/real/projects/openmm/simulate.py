"""Simulates argon with OpenMM, whose reporters write a checkpoint, a trajectory and a table of energies."""

import hashlib
import itertools
import os

import openmm
from openmm import app

STEPS = 300
CHECKPOINT = "out/state.chk"

positions = [0.4 * openmm.Vec3(*cell) for cell in itertools.product(range(4), repeat=3)]
topology = app.Topology()
chain = topology.addChain()
system = openmm.System()
force = openmm.NonbondedForce()
for _ in positions:
    topology.addAtom("Ar", app.element.argon, topology.addResidue("Ar", chain))
    system.addParticle(39.9)
    force.addParticle(0, 0.34, 0.99)
system.addForce(force)
integrator = openmm.LangevinMiddleIntegrator(80, 1, 0.004)
integrator.setRandomNumberSeed(1)
simulation = app.Simulation(topology, system, integrator, openmm.Platform.getPlatformByName("Reference"))

os.makedirs("out", exist_ok=True)
resumes = os.path.exists(CHECKPOINT)
if resumes:
    simulation.loadCheckpoint(CHECKPOINT)
else:
    simulation.context.setPositions(positions)
simulation.reporters += [
    app.DCDReporter("out/trajectory.dcd", 1, append=resumes),
    app.StateDataReporter("out/energies.csv", 1, step=True, potentialEnergy=True, append=resumes),
    app.CheckpointReporter(CHECKPOINT, 5),
]
while simulation.currentStep < STEPS:
    print(f"step {simulation.currentStep}")
    simulation.step(1)
state = simulation.context.getState(getPositions=True)
print("result", simulation.currentStep, hashlib.sha256(repr(state.getPositions()).encode()).hexdigest())
