"""Trains a small network with JAX, with one process on each node and the batch sharded across them."""

import os

import jax
import numpy
from common import SETTINGS, WORDS, Samples, end_step

rank = int(os.environ["NODE_RANK"])
jax.distributed.initialize(f"127.0.0.1:{os.environ['MASTER_PORT']}", int(os.environ["NNODES"]), rank)
mesh = jax.sharding.Mesh(numpy.array(jax.devices()), ("batch",))
sharded = jax.sharding.NamedSharding(mesh, jax.sharding.PartitionSpec("batch"))
replicated = jax.sharding.NamedSharding(mesh, jax.sharding.PartitionSpec())


def loss(table: jax.Array, words: jax.Array) -> jax.Array:
    given, wanted = jax.nn.one_hot(words[:, 0], WORDS), jax.nn.one_hot(words[:, 1], WORDS)
    return -(jax.nn.log_softmax(given @ table) * wanted).mean()


update = jax.jit(lambda table, words: table - jax.grad(loss)(table, words), out_shardings=replicated)
table = jax.make_array_from_process_local_data(replicated, numpy.zeros((WORDS, WORDS), numpy.float32))
os.makedirs("out", exist_ok=True)
for step in range(1, SETTINGS["steps"] + 1):
    words = jax.make_array_from_process_local_data(sharded, numpy.array([Samples()[step + rank]], numpy.int32))
    table = update(table, words).block_until_ready()
    end_step(rank, step)
    if step % SETTINGS["save_every"] == 0:
        numpy.save(f"out/step-{step:04}-{rank}.npy", table.addressable_data(0))
