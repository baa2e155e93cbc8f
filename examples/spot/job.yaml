name: spot
workdir: .                          # sends the folder of this file to the worker
run: python train.py
packages: requirements.txt          # each worker installs them once
resources: {gpus: 1}
checkpoint:
  dir: checkpoints                  # where the program saves; the next attempt gets it back
  resume: python train.py --resume checkpoints/last.pkl    # replaces `run` once there is a save
metrics: {pattern: 'epoch=(?P<step>\d+) loss=(?P<loss>\S+) accuracy=(?P<accuracy>\S+)'}
outputs: {model: {path: model.pkl}}
