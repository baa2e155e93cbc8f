# compare ──► alert (only with drift; its report starts train.yaml)
name: monitor
workdir: .
on: [{artifact: traffic/houses}]
defaults:
  resources: {cpus: 0.5, memory: 1GiB}
tasks:
  compare:
    inputs:
      traffic: "{{ run.event or 'traffic/houses' }}"
      model: {from: models/houses@prod, wait: 10m}    # the first requests can come before `publish`
    env: {DO_NOT_TRACK: "1"}                          # turns off the telemetry of Evidently
    run: python3 drift.py
    outputs: {report: {path: report.html}}

  alert:
    inputs: {report: compare.report}
    when: tasks.compare.metrics.drifted_columns > 0
    run: cp "$MUSTER_INPUT_REPORT" "$MUSTER_OUTPUT_DIR/report.html"
    outputs: {report: {path: report.html, publish: reports/drift}}
