"""Uploads and downloads without a cluster: archives, and the choice between the program and REST."""

from __future__ import annotations

import io
import json
import os
import subprocess
import tarfile
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import muster
from muster._archive import unpack
from muster._transport import Transport


def archive(*members: tuple[bytes, str, str]) -> bytes:
    """Each member has a type, a name, and a content or a target."""
    written = io.BytesIO()
    with tarfile.open(fileobj=written, mode="w", format=tarfile.PAX_FORMAT) as tar:
        for kind, name, text in members:
            member = tarfile.TarInfo(name)
            member.type, member.mode, member.mtime = kind, 0o750, 1_700_000_000.5
            member.size, member.linkname = (len(text), "") if kind == tarfile.REGTYPE else (0, text)
            tar.addfile(member, io.BytesIO(text.encode()))
    return written.getvalue()


class Transfers(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.dir = Path(folder.name)

    def test_archive_keeps_names_modes_times_and_links(self) -> None:
        long, large = "d/" + "ü\n" * 60, "x" * (2 << 20) + "y"
        members = [(b"5", "empty", ""), (b"0", long, large), (b"0", "d/none", ""), (b"2", "link", long)]
        stream = io.BytesIO(archive(*members))
        unpack(stream, root := self.dir / "to")
        self.assertEqual(sorted(os.listdir(root)), ["d", "empty", "link"])
        self.assertEqual([(root / name).read_text() for name in ("link", "d/none")], [large, ""])
        found = (root / long).stat()
        self.assertEqual((found.st_mode & 0o777, found.st_mtime, stream.closed), (0o750, 1_700_000_000.5, False))

    def test_archive_cannot_leave_its_directory(self) -> None:
        (outside := self.dir / "outside").mkdir()
        cases = [
            [(b"0", "../outside/x", "x")],
            [(b"0", "a/../../outside/x", "x")],
            [(b"0", f"{outside}/x", "x")],
            [(b"2", "a", str(outside)), (b"0", "a/x", "x")],
            [(b"2", "a", str(outside)), (b"2", "a/x", "y")],
            [(b"2", "a", f"{outside}/x"), (b"0", "a", "x")],
            [(b"1", "a", f"{outside}/x")],
        ]
        for number, members in enumerate(cases):
            with self.subTest(members), self.assertRaisesRegex(muster.MusterError, "BAD_ARCHIVE"):
                unpack(io.BytesIO(archive(*members)), self.dir / str(number))
        self.assertEqual(os.listdir(outside), [])

    def test_archive_that_is_cut_or_damaged_is_refused(self) -> None:
        whole = archive((b"0", "a", "hello"))
        for number, content in enumerate([b"", whole[:1538], whole[:2048], b"X" + whole[1:]]):
            with self.subTest(number), self.assertRaisesRegex(muster.MusterError, "BAD_ARCHIVE"):
                unpack(io.BytesIO(content), self.dir / str(number))

    def ways(self, exit_code: int = 0, code: str = "", failure: muster.MusterError | None = None) -> list[str]:
        """How the directory is uploaded if the program ends so. All ways must have the same request ID."""
        printed = json.dumps({"error": {"code": code, "message": "no"}} if code else {})
        done = subprocess.CompletedProcess(["muster"], exit_code, printed, "")
        run = mock.patch("muster._transport._run", return_value=done, side_effect=failure)
        with run as program, mock.patch.object(Transport, "json") as rest:
            muster.Client(muster.Context(("127.0.0.1:1",))).upload(self.dir, "sets/a")
        if program.called and rest.called:
            self.assertIn(f"--request-id={rest.call_args.args[0].request_id}", program.call_args.args[0])
        return ["program"] * program.call_count + ["rest"] * rest.call_count

    def test_upload_of_large_content_uses_the_program_if_it_works(self) -> None:
        self.assertEqual(self.ways(), ["rest"])
        (self.dir / "weights").write_bytes(bytes(4 << 20))
        (self.dir / "link").symlink_to("weights")
        self.assertEqual(self.ways(), ["program"])
        self.assertEqual(self.ways(failure=muster.MusterError("NO_PROGRAM", "it is missing")), ["program", "rest"])
        for exit_code, code in [(2, ""), (2, "USAGE"), (3, "NO_LEADER"), (1, "UNSUPPORTED"), (-9, "")]:
            self.assertEqual(self.ways(exit_code, code), ["program", "rest"], code)

    def test_upload_that_is_refused_is_not_sent_again(self) -> None:
        (self.dir / "weights").write_bytes(bytes(4 << 20))
        for code in ["FORBIDDEN", "TOO_LARGE", "IO"]:
            with self.assertRaisesRegex(muster.MusterError, code):
                self.ways(1, code)

    def test_upload_that_the_program_would_store_differently_uses_rest(self) -> None:
        (self.dir / "weights").write_bytes(bytes(4 << 20))
        (self.dir / "link").symlink_to(self.dir / "weights")
        self.assertEqual(self.ways(), ["rest"])
        (self.dir / "link").unlink()
        (self.dir / "deep/.muster").mkdir(parents=True)
        self.assertEqual(self.ways(), ["rest"])
