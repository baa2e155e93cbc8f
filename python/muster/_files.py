"""Directories as tar archives, for uploads and downloads."""

from __future__ import annotations

import http.client
import os
import shutil
import tarfile
import tempfile
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from ._downloads import mark
from .errors import MusterError

# Files that identify the data directories of `muster dev`, of a coordinator and of a worker.
_OWN_FILES = (("member/member.toml", "workers"), ("member.toml", "state"), ("worker.toml", "journal"))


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
    member.mtime = 0
    return member


def pack(folder: Path, *, times: bool = True) -> IO[bytes]:
    """A temporary archive of a directory that becomes an artifact. The program selects the files of a job."""
    if not folder.is_dir():
        raise MusterError("WORKDIR", f"there is no directory {folder}")
    change = None if times else _without_time
    archive = tempfile.TemporaryFile()  # noqa: SIM115
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for path, name in _entries(folder, ""):
            tar.add(path, name, recursive=False, filter=change)
    return archive


def save(response: http.client.HTTPResponse, to: Path) -> Path:
    """Stores a download. `to` appears only when it is complete; a directory that has files is not replaced."""
    is_dir = response.headers.get_content_type() == "application/x-tar"
    if to.exists() and (not to.is_dir() or any(to.iterdir()) if is_dir else to.is_dir()):
        raise MusterError("EXISTS", f"{to} already exists", "remove it, or name another place")
    new_folders = [folder for folder in to.parents if not folder.exists()]
    to.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=to.parent, prefix=".muster-") as temporary:
        part = Path(temporary, "part")
        if is_dir:
            _unpack(response, part)
        else:
            with part.open("wb") as file:
                shutil.copyfileobj(response, file, 1 << 20)
        # This raises an error if the answer was cut off.
        response.read()
        if response.length:
            raise http.client.IncompleteRead(b"", response.length)
        part.replace(to)
    mark(to, new_folders)
    return to


def _unpack(stream: http.client.HTTPResponse, root: Path) -> None:
    root.mkdir()
    try:
        with tarfile.open(fileobj=stream, mode="r|") as tar:
            for member in tar:
                path = root / member.name
                # Neither `..` nor an earlier link may lead outside.
                if not path.resolve().is_relative_to(root.resolve()):
                    raise tarfile.TarError(f"{member.name!r} is outside of the directory")
                (path if member.isdir() else path.parent).mkdir(parents=True, exist_ok=True)
                if member.issym():
                    path.symlink_to(member.linkname)
                elif member.isfile() and (source := tar.extractfile(member)):
                    with path.open("wb") as file:
                        shutil.copyfileobj(source, file, 1 << 20)
                    path.chmod(member.mode & 0o777)
                    if member.mtime:
                        os.utime(path, (member.mtime, member.mtime))
    except tarfile.TarError as error:
        raise MusterError("BAD_ARCHIVE", f"cannot unpack the download: {error}") from error
