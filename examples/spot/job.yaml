name: spot
strict: true
workdir: .
tasks:
  train:
    run: [python, train.py]
    packages: requirements.txt        # each worker installs them once
    resources: {gpus: 1}
    spot: allow
    checkpoint: {dir: checkpoints}    # the next attempt gets this folder back
    metrics: {pattern: 'epoch=(?P<step>\d+) loss=(?P<loss>\S+) accuracy=(?P<accuracy>\S+)'}
    outputs: {model: {path: model.pkl}}
