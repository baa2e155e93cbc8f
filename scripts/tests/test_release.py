"""Tests of packaging/release.py: which tags and files it accepts, and what it gives to `gh`."""

import contextlib
import hashlib
import io
import os
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import quick

sys.path.insert(0, str(quick.ROOT / "packaging"))
import release  # noqa: E402

CHANGELOG = "# Changelog\n\n## 1.2.3 (2027-01-02)\n\nNew.\n\n### Fixed\n\nA bug.\n\n## 1.2.2 (2027-01-01)\n\nOld.\n"


class Release(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.root = Path(folder.name)
        self.dist = self.root / "target/dist"
        self.git("init")
        for manifest in release.MANIFESTS:
            self.write(manifest, 'rust-version = "1.95"\nversion = "1.2.3"\n')
        self.write("CHANGELOG.md", CHANGELOG)
        self.git("add", ".")
        self.git("commit", "--message", "Release")
        self.git("tag", "v1.2.3")
        self.files = [*self.build("amd64", "x86_64"), *self.build("arm64", "aarch64")]

    def git(self, *arguments):
        settings = ["user.name=Test", "user.email=test@example.org", "commit.gpgsign=false", "tag.gpgsign=false"]
        quick.git(self.root, *quick.each_after("-c", settings), *arguments)

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def build(self, arch, machine):
        wheel = f"muster_cluster-1.2.3-py3-none-manylinux_2_34_{machine}.whl"
        names = [f"muster_1.2.3_{arch}.deb", f"muster-1.2.3-1.{machine}.rpm", wheel]
        for name in names:
            self.write(self.dist / name, name)
        sums = f"muster_1.2.3_{arch}.sha256"
        self.write(self.dist / sums, "".join(f"{hashlib.sha256(n.encode()).hexdigest()}  {n}\n" for n in names))
        return [*names, sums]

    def publish(self, tag="v1.2.3", is_dry=False, status=0):
        """Returns the arguments and the input of a stand-in for `gh`, or None if it did not run."""
        self.write("bin/gh", f'#!/bin/sh\necho "$@" >call\ncat >>call\nexit {status}\n')
        (self.root / "bin/gh").chmod(0o755)
        path = f"{self.root / 'bin'}:{os.environ['PATH']}"
        with mock.patch.dict(os.environ, PATH=path), contextlib.redirect_stdout(io.StringIO()):
            release.publish(self.root, tag, is_dry)
        call = self.root / "call"
        return call.read_text() if call.exists() else None

    def assert_refused(self, error, tag="v1.2.3"):
        with self.assertRaisesRegex(release.ReleaseError, error):
            self.publish(tag)
        self.assertFalse((self.root / "call").exists())

    def test_release_gets_the_listed_files_and_its_section_of_the_changelog(self):
        self.write(self.dist / "unlisted", "")
        files = " ".join(f"target/dist/{name}" for name in self.files)
        command = f"release create v1.2.3 --verify-tag --title Muster 1.2.3 --notes-file - {files}"
        self.assertEqual(self.publish(), f"{command}\nNew.\n\n### Fixed\n\nA bug.\n")

    def test_dry_run_uploads_nothing(self):
        self.assertIsNone(self.publish(is_dry=True))

    def test_failed_upload_is_an_error(self):
        with self.assertRaisesRegex(release.ReleaseError, "could not create"):
            self.publish(status=1)

    def test_tag_must_match_both_versions(self):
        self.assert_refused("tag is missing", "")
        for tag in ("v1.2.4", "1.2.3", "v1.2.3-rc1"):
            self.assert_refused("does not match version 1.2.3 in Cargo.toml", tag)
        self.write("python/pyproject.toml", 'version = "1.2.2"\n')
        self.assert_refused("does not match version 1.2.2 in python/pyproject.toml")

    def test_changelog_must_be_dated(self):
        self.write("CHANGELOG.md", CHANGELOG.replace("1.2.3 (2027-01-02)", "Unreleased (1.2.3)"))
        self.assert_refused("has no section")

    def test_checkout_must_be_the_tagged_commit(self):
        self.write("CHANGELOG.md", CHANGELOG + "Edited.\n")
        self.assert_refused("differs from v1.2.3")
        self.git("commit", "--all", "--message", "Edit")
        self.assert_refused("does not have the tag")

    def test_files_must_be_complete_and_intact(self):
        self.write(self.dist / "muster_1.2.3_arm64.deb", "damaged")
        self.assert_refused("arm64.deb does not match its checksum")
        (self.dist / "muster_1.2.3_arm64.deb").unlink()
        self.assert_refused("arm64.deb is missing")
        self.write(self.dist / "muster_1.2.3_arm64.sha256", "")
        self.assert_refused(r"lists no .*aarch64\.whl")
        (self.dist / "muster_1.2.3_arm64.sha256").unlink()
        self.assert_refused("arm64.sha256 is missing")

    def test_versions_of_this_checkout_agree(self):
        self.assertEqual(len({release.version_in(quick.ROOT / manifest) for manifest in release.MANIFESTS}), 1)
