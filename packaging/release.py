#!/usr/bin/env python3
"""Checks that a checkout is the release of a tag, and publishes its files. packaging/dist.sh builds them.

  packaging/release.py version                   prints the version of this checkout
  packaging/release.py check TAG                 the tag, the versions and the changelog agree
  packaging/release.py publish TAG [--dry-run]   creates the release on GitHub from target/dist, with `gh`
"""

from __future__ import annotations

import argparse
import hashlib
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
ARCHITECTURES = {"amd64": "x86_64", "arm64": "aarch64"}
# The first has the version of the program and its system packages, the second that of the wheel.
MANIFESTS = ("Cargo.toml", "python/pyproject.toml")


class ReleaseError(Exception):
    def __init__(self, message: str, hint: str) -> None:
        super().__init__(f"error: {message}\nhint: {hint}")


def version_in(manifest: Path) -> str:
    versions: list[str] = re.findall(r'^version = "(.*)"$', manifest.read_text(), re.MULTILINE)
    return versions[0]


def git(root: Path, *arguments: str) -> str:
    """The output, which is empty after a failure."""
    return subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=False).stdout


def notes_of(root: Path, version: str) -> str:
    """The section of the changelog."""
    pattern = rf"^## {re.escape(version)} \(\d{{4}}-\d\d-\d\d\)\n(.*?)(?=^## |\Z)"
    section = re.search(pattern, (root / "CHANGELOG.md").read_text(), re.MULTILINE | re.DOTALL)
    if not section:
        raise ReleaseError(f"CHANGELOG.md has no section `## {version} (YYYY-MM-DD)`", "date it, and tag that commit")
    return section[1].strip() + "\n"


def check(root: Path, tag: str) -> None:
    if not tag:
        raise ReleaseError("the tag is missing", f"add TAG=v{version_in(root / MANIFESTS[0])}")
    for manifest in MANIFESTS:
        version = version_in(root / manifest)
        if tag != f"v{version}":
            hint = f"change that version, or use the tag v{version}"
            raise ReleaseError(f"the tag `{tag}` does not match version {version} in {manifest}", hint)
    notes_of(root, tag[1:])
    if tag not in git(root, "tag", "--points-at", "HEAD").split():
        raise ReleaseError(f"this commit does not have the tag {tag}", "create the tag, or check it out")
    if git(root, "status", "--porcelain", "--untracked-files=no"):
        raise ReleaseError(f"the checkout differs from {tag}", "`git status` lists the edits")


def files_of(dist: Path, version: str) -> list[Path]:
    """All files of the release. Each architecture must be complete, and have the right checksums."""
    files = []
    for arch, machine in ARCHITECTURES.items():
        hint = f"run `make dist TAG=v{version}` on {arch}, and copy its files to {dist}"
        sums = dist / f"muster_{version}_{arch}.sha256"
        if not sums.is_file():
            raise ReleaseError(f"{sums.name} is missing", hint)
        listed = {dist / name: digest for digest, name in map(str.split, sums.read_text().splitlines())}
        for kind in (f"muster_cluster-{version}-*_{machine}.whl", f"muster_*_{arch}.deb", f"muster-*.{machine}.rpm"):
            if not any(file.match(kind) for file in listed):
                raise ReleaseError(f"{sums.name} lists no {kind}", hint)
        for file, digest in listed.items():
            if not file.is_file():
                raise ReleaseError(f"{file.name} is missing", hint)
            if hashlib.sha256(file.read_bytes()).hexdigest() != digest:
                raise ReleaseError(f"{file.name} does not match its checksum", hint)
        files += [*listed, sums]
    return files


def publish(root: Path, tag: str, is_dry: bool) -> None:
    check(root, tag)
    version = tag[1:]
    files = [str(file.relative_to(root)) for file in files_of(root / "target/dist", version)]
    command = ["gh", "release", "create", tag, "--verify-tag", "--title", f"Muster {version}", "--notes-file", "-"]
    print(shlex.join([*command, *files]), flush=True)
    if is_dry:
        return
    if not shutil.which("gh"):
        raise ReleaseError("the GitHub CLI `gh` is not installed", "install it, and run `gh auth login`")
    if subprocess.run([*command, *files], cwd=root, input=notes_of(root, version), text=True, check=False).returncode:
        raise ReleaseError(f"gh could not create the release {tag}", "correct the error above, and publish again")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["version", "check", "publish"])
    parser.add_argument("tag", nargs="?", default="")
    parser.add_argument("--dry-run", action="store_true", help="check the files, and only print the command")
    args = parser.parse_args()
    try:
        if args.action == "version":
            print(version_in(ROOT / MANIFESTS[0]))
        elif args.action == "check":
            check(ROOT, args.tag)
        else:
            publish(ROOT, args.tag, args.dry_run)
    except ReleaseError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
