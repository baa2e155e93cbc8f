# fetch ──► features ──► train ──► deploy (only a better model) ──► publish
name: train
workdir: .
on: [{webhook: sales}, {artifact: reports/drift}]
defaults:
  resources: {cpus: 0.5, memory: 1GiB}
tasks:
  fetch:
    secrets: {SALES_SOURCE: env}      # a file, in place of the URL of your database
    run: cp "$SALES_SOURCE" "$MUSTER_OUTPUT_DIR/sales.csv"
    outputs:
      sales:
        path: sales.csv
        publish: datasets/sales
        rows: {min: 500}
        columns:
          time: timestamp
          district: string
          area: {type: number, min: 10}
          price: {type: number, min: 1}

  features:
    inputs: {sales: fetch.sales}
    run: python3 features.py
    outputs: {features: {path: features}}

  train:
    inputs:
      features: features.features
      champion: &champion {from: models/houses@prod, optional: true}
    run: python3 train.py
    outputs: {model: {path: model}}

  deploy:
    inputs: {model: train.model, champion: *champion}
    when: "!has(inputs.champion) || tasks.train.metrics.error < tasks.train.metrics.champion_error"
    run: [python3, serve.py]
    service:
      name: houses
      capture: {share: 1, publish: traffic/houses, every: 1s}   # in production: 0.05 and 1h

  # After the rollout, so that a model that is rolled back never becomes `prod`.
  publish:
    needs: [deploy]
    inputs: {model: train.model}
    run: cp -r "$MUSTER_INPUT_MODEL/." "$MUSTER_OUTPUT_DIR/model"
    outputs: {model: {path: model, publish: models/houses@prod}}
