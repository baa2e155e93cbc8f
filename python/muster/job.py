"""A submitted job: its state, its output and its results."""

from __future__ import annotations

import json
import math
import os
import time
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar, cast

from ._files import save
from ._transport import SILENCE_SECONDS, Call, Transport, quote
from .errors import JobFailed, MusterError
from .pipeline import OUTPUT, Result

if TYPE_CHECKING:
    from .models import JobDoc, OutputDoc

T = TypeVar("T")

_WAIT_SECONDS = int(SILENCE_SECONDS) // 2


class Job:
    """A job in a cluster. `Client.submit` and `Client.job` return one."""

    def __init__(self, transport: Transport, job_id: int) -> None:
        self.id, self._transport, self._path = job_id, transport, f"/v1/jobs/{job_id}"

    def __repr__(self) -> str:
        return f"Job({self.id})"

    def get(self) -> JobDoc:
        """The job with its tasks and attempts."""
        return cast("JobDoc", self._transport.json(Call("GET", self._path)))

    def wait(self, timeout: float | None = None, *, check: bool = True) -> JobDoc:
        """Waits for the end. Raises `TimeoutError` after `timeout` seconds; the job then continues.

        With `check`, a job that did not succeed raises `JobFailed`.
        """
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        while True:
            wait = math.ceil(max(0, min(_WAIT_SECONDS, deadline - time.monotonic())))
            state = self._transport.json(Call("GET", self._path, {"wait": f"{wait}s", "fields": "summary"}))["state"]
            if state in ("succeeded", "failed", "cancelled"):
                break
            if time.monotonic() >= deadline:
                raise TimeoutError(f"job {self.id} is still {state} after {timeout} s")
        job = self.get()
        if check and state != "succeeded":
            failed = ", ".join(task["name"] for task in job["tasks"] if task["state"] == "failed")
            message = f"job {self.id} {state}" + (f" in {failed}" if failed else "")
            raise JobFailed(f"JOB_{state.upper()}", message, f"`muster explain {self.id}` shows why")
        return job

    def cancel(self) -> None:
        self._transport.json(Call("POST", self._path + "/cancel"))

    def release(self) -> None:
        """Starts a job that is on hold."""
        self._transport.json(Call("POST", self._path + "/release"))

    def logs(self, task: str | None = None, index: int | None = None) -> str:
        """The output so far, of all tasks or of one."""
        body, _ = self._transport.read(Call("GET", self._path + "/logs", {"task": task, "index": index}))
        return body.decode(errors="replace")

    def follow(self, task: str | None = None, index: int | None = None) -> Iterator[str]:
        """Each line of the output once, as it is written, until the job has ended."""
        after: str | None = "0"
        while after is not None:
            query = {"task": task, "index": index, "after": after, "wait": f"{_WAIT_SECONDS}s"}
            body, headers = self._transport.read(Call("GET", self._path + "/logs", query))
            if note := headers.get("Muster-Log-Notes"):
                warnings.warn(note, stacklevel=2)
            if body:
                yield from body.decode(errors="replace").removesuffix("\n").split("\n")
            after = headers.get("Muster-Log-After")

    def outputs(self) -> Iterator[OutputDoc]:
        return self._transport.pages(self._path + "/outputs", "outputs", {"limit": 1000})

    def download(self, task: str, output: str, to: str | os.PathLike[str], *, index: int | None = None) -> Path:
        """Stores an output as the file or the directory `to`."""
        with self._transport.stream(self._output(task, output, index)) as response:
            return save(response, Path(to))

    def result(self, result: Result[T], to: str | os.PathLike[str] | None = None) -> T:
        """What a function of a pipeline returned. If that is a `Path`, it is stored at `to`."""
        if not result.is_path:
            return cast(T, json.loads(self._transport.read(self._output(result.task, OUTPUT, None))[0]))
        if to is None:
            raise MusterError("BAD_REQUEST", f"the result of {result.task} is a path", "name its place: to=PATH")
        return cast(T, self.download(result.task, OUTPUT, to))

    def _output(self, task: str, output: str, index: int | None) -> Call:
        return Call("GET", f"{self._path}/outputs/{quote(task)}/{quote(output)}", {"index": index})
