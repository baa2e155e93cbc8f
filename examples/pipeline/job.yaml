# A daily pipeline with contracts, cache and published artifacts. It needs only python3 on the workers.
# docs/src/guides/pipeline.md explains it.
name: houses
workdir: .
schedule: {cron: "0 3 * * *"}
defaults: {cache: true}
tasks:
  # The cache sees changes of houses.csv, because it is in `code`. With a real database, set cache: false.
  fetch:
    run: python3 fetch.py $MUSTER_OUTPUT_DIR/raw.csv {{ run.date }}
    code: [fetch.py, houses.csv]
    outputs: {raw: {path: raw.csv}}

  validate:
    run: python3 validate.py $MUSTER_OUTPUT_DIR/houses.csv $MUSTER_INPUT_RAW
    code: [validate.py]
    inputs: {raw: fetch.raw}
    outputs:
      data:
        path: houses.csv
        publish: "datasets/houses@{{ run.date }}"
        rows: {min: 20}
        columns:
          area: {type: number, min: 10}
          rooms: {type: integer, min: 1, max: 20}
          price: {type: number, min: 0}

  train:
    array: {matrix: {rate: [0.003, 0.01, 0.03, 0.1], epochs: [10, 30, 100]}}
    run: python3 train.py $MUSTER_OUTPUT_DIR/model.json $MUSTER_INPUT_DATA {{ matrix.rate }} {{ matrix.epochs }}
    code: [train.py]
    inputs: {data: validate.data}
    outputs: {model: {path: model.json}}

  pick:
    run: python3 pick.py $MUSTER_OUTPUT_DIR/model.json $MUSTER_INPUT_MODELS/*/model.json
    code: [pick.py]
    inputs: {models: train.model}
    outputs: {model: {path: model.json, publish: "models/houses@{{ run.date }}"}}

  report:
    run: python3 report.py $MUSTER_OUTPUT_DIR/report.txt $MUSTER_INPUT_MODEL
    code: [report.py]
    inputs: {model: pick.model}
    outputs: {report: {path: report.txt}}
