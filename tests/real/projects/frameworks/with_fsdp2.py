"""Trains a small sharded network with FSDP2 under torchrun, and saves it with torch.distributed.checkpoint."""

import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from common import SETTINGS, WORDS, Samples, compute, end_step
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard

dist.init_process_group("gloo")
rank = dist.get_rank()
model = torch.nn.Sequential(torch.nn.Embedding(WORDS, 16), torch.nn.Linear(16, WORDS))
fully_shard(model, mesh=init_device_mesh("cpu", (dist.get_world_size(),)))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
sampler = torch.utils.data.DistributedSampler(Samples())
loader = torch.utils.data.DataLoader(Samples(), sampler=sampler, num_workers=2, collate_fn=torch.tensor)
for step, words in zip(range(1, SETTINGS["steps"] + 1), loader, strict=False):
    # One process compiles or evaluates while the others wait in a collective, which looks like a hang.
    if step == 1 and rank == 3:
        compute(SETTINGS["compile_seconds"])
    if step == 12 and rank == 0:
        compute(SETTINGS["evaluation_seconds"])
    torch.nn.functional.cross_entropy(model(words[:, 0]), words[:, 1]).backward()
    optimizer.step()
    optimizer.zero_grad()
    end_step(rank, step)
    if step % SETTINGS["save_every"] == 0:
        dcp.save(model.state_dict(), checkpoint_id=f"out/step-{step:04}")
dist.barrier()
dist.destroy_process_group()
