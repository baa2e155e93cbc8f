"""Updates a sharded tensor, and saves it with torch.distributed.checkpoint. Any number of ranks can load it."""

import os
import pathlib
import sys

import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.tensor import Shard, distribute_tensor

steps = int(sys.argv[1]) if sys.argv[1:] else 100
dist.init_process_group("gloo")
mesh = init_device_mesh("cpu", (dist.get_world_size(),))
state = {"weights": distribute_tensor(torch.arange(12.0), mesh, [Shard(0)]), "step": torch.tensor(0)}
if saves := sorted(pathlib.Path("out").glob("step-*")):
    dcp.load(state, checkpoint_id=saves[-1])
while state["step"] < steps:
    if dist.get_rank() == 0:
        print(f"step {int(state['step'])}")
    dist.barrier()  # as the exchange of gradients
    state["weights"] = state["weights"] * 1.01 + 1
    state["step"] += 1
    if state["step"] % 5 == 0:
        dcp.save(state, checkpoint_id=f"out/step-{int(state['step']):04}")
weights = state["weights"].full_tensor().tolist()
if dist.get_rank() == 0:
    print("result", weights)
dist.barrier()
sys.stdout.flush()
# The mesh keeps the threads of gloo alive, and these can abort an interpreter that shuts down.
os._exit(0)
