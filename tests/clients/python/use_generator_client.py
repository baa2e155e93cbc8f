"""Uses `openapi_client`, the Python client of openapi-generator, as docs/src/reference/api.md describes it.

The environment has MUSTER_ADDRESS and MUSTER_TOKEN. Exits with an assertion error if something fails.
"""

import os
from datetime import datetime, timezone

from openapi_client import ApiClient, ApiException, Configuration, JobsApi
from openapi_client.models import JobFile, Need, Needs, Targets

ADDRESS = f"http://{os.environ['MUSTER_ADDRESS']}"
JOBS = JobsApi(ApiClient(Configuration(ADDRESS, access_token=os.environ["MUSTER_TOKEN"])))


def main() -> None:
    # 1. Fields with several types. The client sends `null` for all others.
    train = {"run": ["sh", "-c", "echo GPUs: $MUSTER_GPU_COUNT"], "resources": {"gpus": 1}}
    job_file = JobFile.from_dict({"tasks": {"prepare": {"run": "true"}, "train": train}})
    job_file.tasks["train"].needs = Needs([Need("prepare")])
    job = JOBS.submit_job(job_file).id
    while (document := JOBS.get_job(job, wait="60s")).exit_code is None:
        pass
    assert document.exit_code == 0, document
    assert JOBS.get_logs(job, task="train") == "GPUs: 1\n"

    # 2. A misspelled filter is refused, because it would select all held jobs.
    held = JOBS.submit_job(job_file, hold=True).id
    try:
        changed = JOBS.cancel_jobs(targets=Targets.from_dict({"state": ["held"], "queues": "other"}))
    except ApiException as refused:
        assert refused.status == 400 and "queues" in refused.body, refused
    else:
        raise AssertionError(changed)

    # 3. An ID as a number, a time in the notation of the client, and the next page.
    assert JOBS.cancel(held).changed > 0
    assert JOBS.get_job(held).state == "cancelled"
    newest = JOBS.list_jobs(since=datetime(2020, 1, 1, tzinfo=timezone.utc), limit=1)
    older = JOBS.list_jobs(after=newest.next)
    assert [listed.id for listed in newest.jobs + older.jobs] == [held, job]


if __name__ == "__main__":
    main()
