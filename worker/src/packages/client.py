"""The package `muster` that a worker gives to its tasks. Any other package with this name replaces it."""

from __future__ import annotations

import importlib.machinery
import importlib.util
import os
import sys


def _other() -> importlib.machinery.ModuleSpec | None:
    """What Python would import without this package, which PYTHONPATH puts before installed ones."""
    paths = [path for path in sys.path if not os.path.exists(os.path.join(path, "muster", "_exports.py"))]
    folder = None
    for finder in sys.meta_path:
        if not hasattr(finder, "find_spec"):
            continue
        spec = finder.find_spec("muster", paths if finder is importlib.machinery.PathFinder else None)
        if spec and spec.origin not in (None, "namespace"):
            return spec
        folder = folder or spec
    return folder


def __getattr__(name: str) -> object:
    # `muster.task` starts faster without the client, and runs on older versions of Python.
    if name == "task":
        return importlib.import_module("muster.task")
    if name == "__all__" or name[:1].isupper():
        return getattr(importlib.import_module("muster._exports"), name)
    raise AttributeError(f"module 'muster' has no attribute {name!r}")


_spec = _other()
if _spec and _spec.loader and _spec.origin not in (None, "namespace"):
    sys.modules["muster"] = importlib.util.module_from_spec(_spec)
    _spec.loader.exec_module(sys.modules["muster"])
elif _spec:
    # A folder without `__init__.py` may be the user's package, or hold no code at all.
    __path__ = [*(_spec.submodule_search_locations or ()), os.path.dirname(__file__)]
