"""Unpacks the tar archives that members send: ustar with pax extensions.

`tarfile` needs longer for the headers of a small file than the system needs to create it. Out of scope: the way of the
result to its place, which `_files` has.
"""

from __future__ import annotations

import io
import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .errors import MusterError

_BLOCK = 512
_END = bytes(_BLOCK)
_BUFFER_BYTES = 1 << 20
_EXTENSION_BYTES_MAX = 1 << 20
_FILE, _LINK, _FOLDER, _EXTENSION = b"0", b"2", b"5", b"x"
_CREATE = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | getattr(os, "O_BINARY", 0)


class _Member(NamedTuple):
    kind: bytes
    name: str
    mode: int
    size: int
    modified: float
    target: str


def unpack(stream: io.BufferedIOBase, root: Path) -> None:
    """Creates `root` with the members. Links are created last, so nothing is written through one."""
    root.mkdir()
    reader = io.BufferedReader(stream, _BUFFER_BYTES)  # type: ignore[arg-type, type-var, unused-ignore]
    top, folders, links = os.path.join(root, ""), {""}, []
    try:
        for member in _members(reader):
            name = _inside(member.name)
            folder = name if member.kind == _FOLDER else name.rpartition(os.sep)[0]
            if folder not in folders:
                os.makedirs(top + folder, exist_ok=True)
                folders.add(folder)
            if member.kind == _FILE:
                _write(reader, member, top + name)
            elif member.kind == _LINK:
                links.append((member.target, top + name))
        # The folder of each link exists, so an earlier link cannot have taken its place.
        for target, path in links:
            os.symlink(target, path)
    except (ValueError, FileExistsError) as error:
        raise MusterError("BAD_ARCHIVE", f"cannot unpack the download: {error}") from error
    finally:
        # The reader would close the stream.
        reader.detach()


def _inside(name: str) -> str:
    path = os.path.normpath(name)
    if path.partition(os.sep)[0] in ("", os.pardir) or os.path.splitdrive(path)[0]:
        raise ValueError(f"{name!r} is outside of the directory")
    return path


def _write(reader: io.BufferedIOBase, member: _Member, path: str) -> None:
    file = os.open(path, _CREATE, 0o600)
    try:
        for at in range(0, member.size, _BUFFER_BYTES):
            rest = _read(reader, min(member.size - at, _BUFFER_BYTES))
            while rest:
                rest = rest[os.write(file, rest) :]
        os.chmod(file if os.chmod in os.supports_fd else path, member.mode & 0o777)
    finally:
        os.close(file)
    if member.modified:
        os.utime(path, (member.modified, member.modified))


def _members(reader: io.BufferedIOBase) -> Iterator[_Member]:
    """The caller reads the content of each file before it takes the next member."""
    extended: dict[bytes, bytes] = {}
    while (header := _read(reader, _BLOCK)) != _END:
        # The sum counts its own field as spaces.
        if _number(header[148:156]) != sum(header.translate(None, b"\0")) - sum(header[148:156]) + 8 * ord(" "):
            raise ValueError("a header has the wrong checksum")
        kind, size = header[156:157], int(extended.get(b"size") or _number(header[124:136]))
        if kind == _EXTENSION and 0 <= size <= _EXTENSION_BYTES_MAX:
            extended = dict(_records(_read(reader, size)))
        elif (kind == _FILE and size >= 0) or (kind in (_LINK, _FOLDER) and size == 0):
            name = os.fsdecode(extended.get(b"path") or _text(header[:100]))
            target = os.fsdecode(extended.get(b"linkpath") or _text(header[157:257])) if kind == _LINK else ""
            modified = float(extended.get(b"mtime") or _number(header[136:148]))
            yield _Member(kind, name, _number(header[100:108]), size, modified, target)
            extended = {}
        else:
            raise ValueError(f"a member has the type {kind!r} and {size} bytes")
        _read(reader, -size % _BLOCK)


def _records(extension: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Each has the form `LENGTH KEY=VALUE` and a line break. The length includes all of that."""
    while extension:
        digits = extension.partition(b" ")[0]
        length = int(digits)
        if not len(digits) < length <= len(extension):
            raise ValueError("an extension has an invalid length")
        key, _, value = extension[len(digits) + 1 : length - 1].partition(b"=")
        yield key, value
        extension = extension[length:]


def _read(reader: io.BufferedIOBase, size: int) -> bytes:
    if len(content := reader.read(size)) < size:
        raise ValueError("the archive ends early")
    return content


def _text(field: bytes) -> bytes:
    return field.partition(b"\0")[0]


def _number(field: bytes) -> int:
    return int(field.strip(b" \0") or b"0", 8)
