# Two torch processes in one task: muster submit examples/torch-two/job.yaml --wait
name: torch-two
workdir: .
tasks:
  sum:
    run: python3 -m torch.distributed.run --standalone --nproc_per_node 2 all_reduce.py
    resources: {cpus: 2, memory: 8GiB, gpus: 2}
