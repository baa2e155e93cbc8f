"""Marks a download as the program does, so that jobs do not take it along and git does not list it."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import warnings
from collections.abc import Sequence
from pathlib import Path

_ATTRIBUTE = "user.muster.download"


def mark(path: Path, new_folders: Sequence[Path]) -> None:
    """`new_folders` were created above the download."""
    real = path.resolve()
    if sys.platform == "linux":
        # Some file systems have no attributes. In a repository, the pattern is enough there.
        with contextlib.suppress(OSError):
            os.setxattr(real, _ATTRIBUTE, b"content")
            for folder in new_folders:
                os.setxattr(folder, _ATTRIBUTE, b"folder")
    top = next((above for above in real.parents if (above / ".git").exists()), None)
    if top is None or not str(real).isprintable():
        return
    try:
        _exclude(real, top)
    except (OSError, subprocess.CalledProcessError) as error:
        warnings.warn(f"cannot tell git to ignore {path}: {error}", stacklevel=5)


def _exclude(real: Path, top: Path) -> None:
    git_dir = top / ".git"
    if not git_dir.is_dir():
        command = ["git", "--git-dir", str(git_dir), "rev-parse", "--git-common-dir"]
        git_dir = top / os.fsdecode(subprocess.run(command, cwd=top, capture_output=True, check=True).stdout.strip())
    pattern = re.sub(r"([\\*?\[\]{} ])", r"\\\1", real.relative_to(top).as_posix())
    lines = f"# downloaded by Muster: {real}\n/{pattern}\n".encode()
    (git_dir / "info").mkdir(exist_ok=True)
    with (git_dir / "info/exclude").open("a+b") as file:
        file.seek(0)
        text = file.read()
        if lines not in text:
            file.write(lines if text.endswith(b"\n") or not text else b"\n" + lines)
