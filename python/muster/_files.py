"""Directories as tar archives, and the way of a download to its place, by the rules of the program."""

from __future__ import annotations

import filecmp
import http.client
import os
import shutil
import tarfile
import tempfile
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from ._archive import unpack
from ._downloads import mark
from .errors import MusterError

# Files that identify the data directories of `muster dev`, of a coordinator and of a worker.
_OWN_FILES = (("member/member.toml", "workers"), ("member.toml", "state"), ("worker.toml", "journal"))
# The begin of the name of a download's temporary folder.
_TEMPORARY = ".muster-download-"


def _entries(folder: Path, prefix: str) -> Iterator[tuple[Path, str]]:
    for path in sorted(folder.iterdir()):
        name, is_dir = prefix + path.name, path.is_dir() and not path.is_symlink()
        if is_dir and is_data_dir(path):
            continue
        if not (is_dir or path.is_symlink() or path.is_file()):
            warnings.warn(f"{path} is a socket, a pipe or a device, and is left out", stacklevel=1)
            continue
        yield path, name
        if is_dir:
            yield from _entries(path, name + "/")


def is_data_dir(path: Path) -> bool:
    """Whether a daemon keeps its data there, which has the credentials of the cluster."""
    return path.name == ".muster" or any(all((path / file).exists() for file in files) for files in _OWN_FILES)


def _without_time(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """An artifact has no times, and one with a fraction would need a second header."""
    member.mtime = 0
    return member


def pack(folder: Path) -> IO[bytes]:
    """A temporary archive of a directory that becomes an artifact. The program selects the files of a job."""
    if not folder.is_dir():
        raise MusterError("WORKDIR", f"there is no directory {folder}")
    archive = tempfile.TemporaryFile()  # noqa: SIM115
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for path, name in _entries(folder, ""):
            tar.add(path, name, recursive=False, filter=_without_time)
    return archive


def is_archive(response: http.client.HTTPResponse) -> bool:
    return response.headers.get_content_type() == "application/x-tar"


def save(response: http.client.HTTPResponse, to: Path, *, force: bool) -> Path:
    """Stores a download. Nothing changes before it is complete, and other content is only replaced with `force`."""
    is_dir = is_archive(response)
    # The caller has named this link. Those below it can come from an earlier download.
    place = to.resolve() if is_dir and to.is_symlink() and to.is_dir() else to
    # Unless a file may be equal, it is refused before its transfer.
    if not is_dir and not (place.is_file() and response.length in (None, place.stat().st_size)):
        _check_file(place, force)
    above = next(folder for folder in place.absolute().parents if os.path.lexists(folder))
    if not above.is_dir():
        raise MusterError("EXISTS", f"{above} exists, and is no directory", "move it away, or name another place")
    new_folders = [folder for folder in place.parents if not folder.exists()]
    place.parent.mkdir(parents=True, exist_ok=True)
    is_mixed = _is_folder(place) and is_taken(place)
    # An existing folder can be a mount point.
    with tempfile.TemporaryDirectory(dir=place if _is_folder(place) else place.parent, prefix=_TEMPORARY) as temporary:
        part = Path(temporary, "part")
        if is_dir:
            unpack(response, part)
        else:
            with part.open("wb") as file:
                shutil.copyfileobj(response, file, 1 << 20)
        # This raises an error if the answer was cut off.
        response.read()
        if response.length:
            raise http.client.IncompleteRead(b"", response.length)
        moves = list(_moves(part, place, force))
        # A program would read the download and the other files as one result.
        if moves and is_mixed and not force:
            raise _differs(place)
        for new, old in moves:
            if _is_folder(new) and os.path.lexists(old):
                old.unlink()
            new.replace(old)
    # Git must still see the user's own files.
    if not is_mixed and (moves or is_dir):
        mark(place, new_folders)
    return to


def is_taken(path: Path) -> bool:
    """Whether a download finds anything there but an empty folder."""
    if _is_folder(path):
        return any(not entry.name.startswith(_TEMPORARY) for entry in path.iterdir())
    return os.path.lexists(path)


def _is_folder(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()


def _differs(path: Path) -> MusterError:
    hint = "pass force=True to replace the files that differ, or name another place"
    return MusterError("EXISTS", f"{path} exists, and differs from the download", hint)


def _check_file(to: Path, force: bool) -> None:
    """Refuses a file whose content `to` lacks."""
    if _is_folder(to):
        message = f"{to} exists, and is a directory in the place of a file"
        raise MusterError("EXISTS", message, "move it away, or name another place")
    # An empty file, as from `tempfile`, has nothing to lose.
    is_empty = to.is_file() and not to.is_symlink() and to.stat().st_size == 0
    if os.path.lexists(to) and not is_empty and not force:
        raise _differs(to)


def _is_same(new: Path, old: Path) -> bool:
    if new.is_symlink():
        return old.is_symlink() and old.readlink() == new.readlink()
    return old.is_file() and os.access(old, os.R_OK) and filecmp.cmp(new, old, shallow=False)


def _moves(new: Path, old: Path, force: bool) -> Iterator[tuple[Path, Path]]:
    """The renames that bring `new` to `old`. A link there is replaced, and nothing is written through it."""
    if not _is_folder(new):
        if not _is_same(new, old):
            _check_file(old, force)
            yield new, old
    elif _is_folder(old):
        for entry in sorted(new.iterdir()):
            yield from _moves(entry, old / entry.name, force)
    elif os.path.lexists(old) and not force:
        raise _differs(old)
    else:
        yield new, old
