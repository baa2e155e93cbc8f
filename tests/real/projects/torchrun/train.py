"""Trains a line on all processes of torchrun. SIGTERM saves a checkpoint, and a later run can continue from it."""

import argparse
import pathlib
import signal
import subprocess
import sys
import time

import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp

stop = False


def on_stop(*_: object) -> None:
    global stop
    stop = True


signal.signal(signal.SIGTERM, on_stop)
parser = argparse.ArgumentParser()
parser.add_argument("--steps", type=int, default=400)
parser.add_argument("--checkpoints", type=pathlib.Path, required=True)
parser.add_argument("--resume")
parser.add_argument("--single", action="store_true", help="rank 0 saves for all: a gang shares no directory")
args = parser.parse_args()

torch.set_num_threads(1)
torch.manual_seed(1)
dist.init_process_group("gloo")
rank = dist.get_rank()
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(8, 1))
optimizer = torch.optim.SGD(model.parameters(), lr=0.002)
state = {"model": model.module.state_dict(), "step": torch.tensor(0)}
if args.resume:
    dcp.load(state, checkpoint_id=args.resume)
    model.module.load_state_dict(state["model"])
start = int(state["step"])
if rank == 0:
    print(f"starts at step {start}", flush=True)

for step in range(start + 1, args.steps + 1):
    time.sleep(0.01)  # a slow disk
    points = torch.randn(16, 8, generator=torch.Generator().manual_seed(step * 1000 + rank))
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(model(points), points.sum(1, keepdim=True)).backward()
    optimizer.step()
    stopping = torch.tensor(int(stop))
    dist.all_reduce(stopping)  # the signal reaches the processes at different times
    if rank == 0 and step % 50 == 0:
        print(f"step {step}", flush=True)
    if stopping:
        part = args.checkpoints / f"part-{step}"
        if rank == 0 or not args.single:
            state = {"model": model.module.state_dict(), "step": torch.tensor(step)}
            dcp.save(state, checkpoint_id=part, no_dist=args.single)
        if rank == 0:
            saved = part.rename(args.checkpoints / f"step-{step}")
            if args.single:
                subprocess.run(["muster", "checkpoint", "commit", saved, "--step", str(step), "--single"], check=True)
            print(f"saved step {step}", flush=True)
        dist.barrier()
        sys.exit(1)

if rank == 0:
    print("weights", [round(weight, 5) for weight in model.module.weight.flatten().tolist()])
dist.destroy_process_group()
