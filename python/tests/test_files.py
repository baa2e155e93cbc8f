"""The parts that need no cluster: contexts, archives, and the job file of a pipeline."""

from __future__ import annotations

import datetime
import json
import os
import subprocess
import tarfile
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import muster
from muster._downloads import mark
from muster._files import pack
from muster._runner import _decoded, _imported, _store

DAY = os.environ.get("DAY", "")
LIMIT = 3


def of_day() -> str:
    return DAY * LIMIT


CONTEXTS = """current = "dev"

[contexts.dev]
addresses = ["127.0.0.1:1", '127.0.0.1:2']  # two members
token = "mu.a\\"b"

[contexts."a.b"]
addresses = [
    "localhost:3",
]

[contexts."a.b".tls]
ca = "/on/another/machine/ca.pem"
certificate = ""
"""


def scaled(first: int = 1, /, rate: float = 0.5, *, to: Path = Path("x")) -> float:
    return first * rate


def double(number: int) -> int:
    return 2 * number


class DownloadTest(unittest.TestCase):
    def test_download_is_marked_and_no_change_for_git(self) -> None:
        with tempfile.TemporaryDirectory() as top:
            subprocess.run(["git", "init", "--quiet", top], check=True)
            to = Path(top, "runs", "best [1].pt")
            to.parent.mkdir()
            to.write_text("weights")
            mark(to, [to.parent])
            status = subprocess.run(["git", "-C", top, "status", "--porcelain"], capture_output=True, check=True)
            self.assertEqual(status.stdout, b"")
            marks = [os.getxattr(path, "user.muster.download") for path in (to, to.parent)]
            self.assertEqual(marks, [b"content", b"folder"])


class Files(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.dir = Path(folder.name)

    def load(self, name: str | None = None, **variables: str) -> muster.Context:
        with mock.patch.dict(os.environ, {"MUSTER_CONFIG_DIR": str(self.dir), **variables}, clear=True):
            return muster.Context.load(name)

    def test_context_comes_from_the_file_and_the_variables(self) -> None:
        self.assertRaisesRegex(muster.MusterError, "NO_CONTEXT", self.load)
        (self.dir / "contexts.toml").write_text(CONTEXTS)
        (self.dir / "ca.pem").touch()
        self.assertEqual(self.load(), muster.Context(("127.0.0.1:1", "127.0.0.1:2"), 'mu.a"b'))
        self.assertEqual(self.load("a.b"), muster.Context(("localhost:3",), ca=str(self.dir / "ca.pem")))
        given = self.load(MUSTER_ADDRESS="https://localhost:4/", MUSTER_TOKEN="t", MUSTER_TLS_CA="ca")
        self.assertEqual(given, muster.Context(("localhost:4",), "t", "ca"))
        for empty in ("", " \n"):
            self.assertRaisesRegex(muster.MusterError, "MUSTER_TOKEN is empty", self.load, MUSTER_TOKEN=empty)
        self.assertNotIn("mu.a", repr(self.load()))
        self.assertRaisesRegex(muster.MusterError, "needs TLS", self.load, MUSTER_ADDRESS="https://localhost:4")
        (self.dir / "contexts.toml").write_text("current = [")
        self.assertRaisesRegex(muster.MusterError, "BAD_CONTEXTS", self.load)

    def test_archive_has_no_data_of_a_daemon(self) -> None:
        for name in ["a.py", ".muster/secret"]:
            (self.dir / name).parent.mkdir(exist_ok=True)
            (self.dir / name).touch()
        with pack(self.dir) as archive:
            archive.seek(0)
            with tarfile.open(fileobj=archive) as tar:
                self.assertEqual(tar.getnames(), ["a.py"])

    def test_archive_does_not_depend_on_times(self) -> None:
        (self.dir / "a.py").touch()
        contents = set()
        for time in (1_000, 2_000):
            os.utime(self.dir / "a.py", (time, time))
            with pack(self.dir) as archive:
                archive.seek(0)
                contents.add(archive.read())
        self.assertEqual(len(contents), 1)

    def test_date_may_be_an_object(self) -> None:
        client = muster.Client(muster.Context(("127.0.0.1:1",)))
        with mock.patch.object(client, "call", return_value={"id": 1, "warnings": []}) as call:
            client.submit("@a", date=datetime.date(2026, 4, 1))
        self.assertEqual(call.call_args.args[2]["date"], "2026-04-01")

    def test_task_imports_a_file_whose_name_is_no_module(self) -> None:
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.dir)
        for name in ("my.v2.py", "site.py"):
            Path(name).write_text(f"NAME = {name!r}")
            self.assertEqual(_imported(name).NAME, name)

    def test_pipeline_refuses_what_a_task_could_not_run(self) -> None:
        pipeline = muster.Pipeline("p")
        twice = pipeline.task()(double)
        self.assertRaisesRegex(muster.MusterError, "no tasks", pipeline.job_file)
        self.assertRaisesRegex(muster.MusterError, "of type set", twice, {1})
        self.assertRaisesRegex(TypeError, "missing a required argument", twice)
        self.assertRaisesRegex(muster.MusterError, "cannot import", pipeline.task()(lambda: 1))
        self.assertRaisesRegex(muster.MusterError, "outside", muster.Pipeline("q", workdir=self.dir).task()(double), 1)
        first = twice(1)
        self.assertRaisesRegex(TypeError, "only when the job runs", bool, first)
        self.assertRaisesRegex(muster.MusterError, "another pipeline", muster.Pipeline("q").task()(double), first)
        second = twice(number=first)
        self.assertEqual(pipeline.job_file()["tasks"][second.task]["inputs"], {"argument0": "double.result"})

    def test_cached_function_warns_of_a_global_from_the_environment(self) -> None:
        with self.assertWarnsRegex(UserWarning, "global variable `DAY`") as caught:
            muster.Pipeline("p").task(cache=True)(of_day)()
        self.assertEqual(len(caught.warnings), 1)

    def test_defaults_are_bound_at_the_call(self) -> None:
        pipeline = muster.Pipeline("p")
        with self.assertWarnsRegex(UserWarning, "default of `to`"):
            result = pipeline.task(cache=True)(scaled)()
        call = pipeline.job_file()["tasks"][result.task]["run"][-1]
        self.assertEqual(_decoded(json.loads(call), []), [(1,), {"rate": 0.5}])

    def test_result_with_a_key_that_is_no_text_is_refused(self) -> None:
        to = self.dir / "result.json"
        self.assertRaisesRegex(muster.MusterError, "has the key 1", _store, {"a": [{1: "a"}]}, "f", to)
        _store({"1": ["a"]}, "f", to)
        self.assertEqual(to.read_text(), '{"1": ["a"]}')

    def test_report_does_nothing_outside_of_a_task(self) -> None:
        with mock.patch.dict(os.environ, clear=True):
            muster.task.report(loss=1)
            self.assertEqual((muster.task.resume(), muster.task.should_stop()), (None, False))
            self.assertRaisesRegex(muster.MusterError, "not inside a task", muster.task.commit, "x", 1)
