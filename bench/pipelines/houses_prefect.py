"""The pipeline of examples/pipeline in Prefect 3. With dates as arguments it runs them, else it serves the schedule.

Tasks pass the contents of files, so that Prefect stores them and its cache compares them.
"""

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import contract
from prefect import flow, task
from prefect.cache_policies import INPUTS, TASK_SOURCE
from prefect.runtime import flow_run

HERE = Path(__file__).parent


def code(*names: str) -> dict[str, str]:
    return {name: (HERE / name).read_text() for name in names}


@task(cache_policy=INPUTS + TASK_SOURCE, persist_result=True, task_run_name="{name}")
def step(name: str, files: dict[str, str], inputs: list[str], *options: object) -> str:
    with TemporaryDirectory() as work:
        paths = {f"input-{number}": text for number, text in enumerate(inputs)}
        for path, text in (files | paths).items():
            Path(work, path).write_text(text)
        subprocess.run(["python3", f"{name}.py", "out", *paths, *map(str, options)], cwd=work, check=True)
        return Path(work, "out").read_text()


@flow
def houses(date: str | None = None) -> str:
    raw = step("fetch", code("fetch.py", "houses.csv"), [], date or str(flow_run.scheduled_start_time.date()))
    data = step("validate", code("validate.py"), [raw])
    contract.check(data)
    grid = [(rate, epochs) for rate in (0.003, 0.01, 0.03, 0.1) for epochs in (10, 30, 100)]
    models = [step.submit("train", code("train.py"), [data], *point) for point in grid]
    return step("report", code("report.py"), [step("pick", code("pick.py"), models)])


if __name__ == "__main__":
    if len(sys.argv) == 1:
        houses.serve(cron="0 3 * * *")
    for day in sys.argv[1:]:
        houses(day)
