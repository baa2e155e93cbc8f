"""The pipeline of examples/pipeline in Airflow 3. Its files are in a directory that all workers share."""

from datetime import UTC, datetime
from pathlib import Path

import contract
from airflow.sdk import Asset, dag, task

HERE = Path(__file__).parent
DAY = f"{HERE}/data/{{{{ ds }}}}"


@dag(schedule="0 3 * * *", start_date=datetime(2025, 1, 1, tzinfo=UTC))
def houses() -> None:
    @task.bash(cwd=HERE)
    def fetch() -> str:
        return f"mkdir -p {DAY} && python3 fetch.py {DAY}/raw.csv {{{{ ds }}}}"

    @task.bash(cwd=HERE)
    def validate() -> str:
        return f"python3 validate.py {DAY}/houses.csv {DAY}/raw.csv"

    @task(outlets=[Asset("datasets/houses")])
    def check(path: str) -> None:
        contract.check(Path(path).read_text())

    @task.bash(cwd=HERE)
    def train(rate: float, epochs: int) -> str:
        return f"python3 train.py {DAY}/model-{rate}-{epochs}.json {DAY}/houses.csv {rate} {epochs}"

    @task.bash(cwd=HERE, outlets=[Asset("models/houses")])
    def pick() -> str:
        return f"python3 pick.py {DAY}/best.json {DAY}/model-*.json"

    @task.bash(cwd=HERE)
    def report() -> str:
        return f"python3 report.py {DAY}/report.txt {DAY}/best.json"

    models = train.expand(rate=[0.003, 0.01, 0.03, 0.1], epochs=[10, 30, 100])
    fetch() >> validate() >> check(f"{DAY}/houses.csv") >> models >> pick() >> report()


houses()
