"""Gives the isolated tasks of the demo their programs.

The user of a job cannot enter a private home directory, where Python, the virtual environment and `muster` often are.
This module puts them into the directory of the demo, as hard links where possible. The originals stay as they are.
"""

import os
import shlex
import shutil
import sys
import sysconfig
from pathlib import Path

# A sandbox has its own directories at these places.
REPLACED = (Path("/tmp"), Path("/var/tmp"), Path("/dev"))
# Large parts of the standard library's directory that no task needs.
UNUSED = ("site-packages", "test", "idlelib", "ensurepip")


def is_public(path: Path) -> bool:
    """Whether a sandboxed task of any user can read and execute this file."""
    path = path.resolve()
    if any(path.is_relative_to(top) for top in REPLACED):
        return False
    return path.stat().st_mode & 0o005 == 0o005 and all(above.stat().st_mode & 0o001 for above in path.parents)


def make_directory(path: Path) -> None:
    """Creates a directory that all users can read, and the missing ones above it, whatever the umask is."""
    if not path.is_dir():
        make_directory(path.parent)
        path.mkdir()
        path.chmod(0o755)


def share_file(source: Path, target: Path) -> None:
    make_directory(target.parent)
    source = source.resolve()
    mode = source.stat().st_mode
    wanted = 0o755 if mode & 0o100 else 0o644
    # A link has the mode of its original, so that mode must fit already.
    if mode & 0o007 == wanted & 0o007:
        try:
            os.link(source, target)
            return
        except OSError:  # for example on another file system
            pass
    shutil.copy2(source, target)
    target.chmod(wanted)


def share_tree(source: Path, target: Path, without: tuple[str, ...] = ()) -> None:
    for entry in source.iterdir():
        if entry.is_dir() and entry.name not in without:
            share_tree(entry, target / entry.name)
        elif entry.is_file():
            share_file(entry, target / entry.name)


def share(binary: Path, top: Path) -> Path:
    """Puts `muster` and this Python with its packages below `top`. Returns the directory for PATH."""
    share_file(binary, top / "bin" / "muster")
    share_tree(Path(sysconfig.get_path("platlib")), top / "packages")
    variables = {"PYTHONPATH": top / "packages"}
    python = Path(sys.executable).resolve()
    if not is_public(python):
        home = top / "python"
        library = Path(sysconfig.get_path("stdlib"))
        place = home / library.relative_to(sys.base_prefix)
        share_tree(library, place, UNUSED)
        for shared in library.parent.glob("*.so*"):
            if shared.is_file():
                share_file(shared, place.parent / shared.name)
        share_file(python, home / "bin" / "python3")
        python = home / "bin" / "python3"
        variables |= {"PYTHONHOME": home, "LD_LIBRARY_PATH": place.parent}
    exports = "".join(f"export {name}={shlex.quote(str(value))}\n" for name, value in variables.items())
    starter = top / "bin" / "python3"
    starter.write_text(f'#!/bin/sh\n{exports}exec {shlex.quote(str(python))} "$@"\n', encoding="utf-8")
    starter.chmod(0o755)
    return top / "bin"
