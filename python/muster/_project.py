"""A job whose user has named no `workdir` gets the project of its folder, as with `muster run --here`."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ._runner import PACKAGE_DIR
from ._transport import project_workdir


def with_project(file: dict[str, Any]) -> dict[str, Any]:
    """The fields with the project in place of the folder of their `workdir`, in which tasks still start."""
    folder, patterns = Path(file["workdir"]["path"]).resolve(), file.get("ignore") or []
    if not isinstance(patterns, (list, tuple)):
        # The program explains this mistake.
        return file
    table = project_workdir(folder, [str(pattern) for pattern in patterns])
    if not (start := table["start"]):
        return file
    moved: dict[str, Any] = _moved({name: value for name, value in file.items() if name != "ignore"}, folder, start)
    moved["workdir"] = {**file["workdir"], **table, "path": os.path.normpath(folder / table["path"])}
    if isinstance(file.get("tasks"), Mapping):
        moved["tasks"] = {name: _moved(task, folder, start) for name, task in file["tasks"].items()}
    if "defaults" in file:
        moved["defaults"] = _moved(file["defaults"], folder, start)
    return moved


def _moved(fields: Any, folder: Path, start: str) -> Any:
    """The fields of a task with paths that begin at the project. What the folder lacks is looked for there."""

    def path(name: Any) -> Any:
        if not isinstance(name, str) or name == PACKAGE_DIR or not (folder / name).exists():
            return name
        return posixpath.normpath(posixpath.join(start, name))

    def with_path(table: Any, key: str) -> Any:
        return {**table, key: path(table[key])} if isinstance(table, Mapping) and key in table else table

    if not isinstance(fields, Mapping):
        return fields
    moved = dict(fields)
    if "packages" in moved:
        moved["packages"] = with_path(path(moved["packages"]), "file")
    if "code" in moved:
        code = moved["code"]
        moved["code"] = [path(name) for name in code] if isinstance(code, (list, tuple)) else path(code)
    if isinstance(moved.get("outputs"), Mapping):
        moved["outputs"] = {name: with_path(output, "schema") for name, output in moved["outputs"].items()}
    return moved
