"""Causes one fault in a program of projects/frameworks, which knows nothing of it.

Python loads this file from PYTHONPATH. It follows the program by the files that it opens. `order.json` in the folder
$FAULT_FOLDER names the fault, the process and the step. The process that causes the fault creates `fired` there.
"""

import json
import os
import pathlib
import signal
import sys
import time
from typing import Any


class Injector:
    def __init__(self, folder: pathlib.Path, order: dict[str, Any]) -> None:
        self.fired = folder / "fired"
        self.fault: str = order["fault"]
        self.step: int = order["step"]
        self.pid = os.getpid()  # loaders are forks, and have others
        self.steps = 0
        self.samples = 0

    def on_event(self, event: str, arguments: tuple[object, ...]) -> None:
        if event in ("open", "os.mkdir") and self.is_due(str(arguments[0])) and self.is_first():
            self.cause()

    def is_due(self, path: str) -> bool:
        self.steps += path.endswith(".stamps")
        self.samples += path == "samples.txt"
        if self.fault == "start":
            return path == "settings.json"
        if self.fault == "loader":
            return self.samples >= self.step
        if self.fault == "save":
            # Lightning writes into a temporary file, which it then moves into the folder.
            return self.steps >= self.step and ("/out/" in f"/{path}" or path.startswith("/tmp/tmp"))
        return self.steps >= self.step

    def is_first(self) -> bool:
        fault, self.fault, self.step = self.fault, "none", sys.maxsize
        try:
            with open(self.fired, "x") as fired:
                json.dump({"pid": self.pid, "blocked": os.getpid(), "time": time.time()}, fired)
        except FileExistsError:
            return False
        self.fault = fault
        return True

    def cause(self) -> None:
        if self.fault == "exception":
            raise ValueError("the batch has a wrong shape")
        if self.fault in ("kill", "sigstop"):
            os.kill(self.pid, signal.SIGKILL if self.fault == "kill" else signal.SIGSTOP)
        if self.fault in ("loader", "save"):
            os.read(os.pipe()[0], 1)
        while self.fault == "loop":
            pass
        while self.fault == "start":
            time.sleep(3600)


def install() -> None:
    script = next((word for word in sys.orig_argv[1:] if not word.startswith("-")), "")
    if not os.path.basename(script).startswith("with_"):
        return  # a launcher
    folder = pathlib.Path(os.environ["FAULT_FOLDER"])
    order = json.loads((folder / "order.json").read_text())
    node = os.environ.get("GROUP_RANK") or os.environ["NODE_RANK"]
    if (int(node), int(os.environ.get("LOCAL_RANK", "0"))) == (order["node"], order["local"]):
        sys.addaudithook(Injector(folder, order).on_event)


install()
