"""Installs the Poetry project in the current directory: from_poetry.py ROOT UV [OPTION of `poetry export`…].
Without arguments, it prints the versions of Python that the project allows.

Poetry selects the packages, and uv installs them, because Poetry uses neither the worker's mirror nor hard links.
The export does not say which index a package has, so that comes from the lock file."""

from __future__ import annotations

import importlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

tomllib = importlib.import_module("tomllib" if sys.version_info >= (3, 11) else "tomli")
PROJECT = Path("pyproject.toml")
LOCK = Path("poetry.lock")
POETRY = [sys.executable, "-I", "-m", "poetry", "--no-interaction"]
EXACT = re.compile(r"([\w.-]+)(?:\[.*?\])?==(\S+)\s*(?:;(.*))?")


def normal(name: str) -> str:
    return re.sub("[-_.]+", "-", name).lower()


def read(file: Path) -> dict[str, Any]:
    return dict(tomllib.loads(file.read_text("utf-8")))


def python_versions() -> str:
    project = read(PROJECT)
    allowed = project.get("tool", {}).get("poetry", {}).get("dependencies", {}).get("python")
    allowed = allowed or project.get("project", {}).get("requires-python", "*")
    parsed = importlib.import_module("poetry.core.constraints.version").parse_constraint(allowed)
    # uv knows no alternatives.
    return "" if parsed.is_any() else str(parsed).split("||")[-1].strip()


def poetry(*words: str) -> str | None:
    """Its error, if it fails."""
    done = subprocess.run([*POETRY, *words], stderr=subprocess.PIPE, text=True, errors="replace", check=False)
    lines = [line for line in done.stderr.splitlines() if line.strip() and not line.startswith("Warning")]
    return (" ".join(lines) or f"exit code {done.returncode}") if done.returncode else None


def must(*words: str) -> None:
    if error := poetry(*words):
        sys.exit(f"error: `poetry {words[0]}` failed: {error}")


def lock(sources: list[dict[str, str]]) -> None:
    print("[muster] resolving with Poetry", flush=True)
    mirror = os.environ.get("UV_DEFAULT_INDEX") or os.environ.get("UV_INDEX_URL")
    # A primary source replaces PyPI.
    if mirror and all(source.get("priority") in ("explicit", "supplemental") for source in sources):
        must("source", "add", "--priority=primary", "muster-worker", mirror)
    must("lock")


def uv_project(lines: list[str], packages: list[dict[str, Any]]) -> str:
    """A project of uv with these exact requirements, in which a package of a source can come from no other index."""
    indexes: dict[str, str] = {}
    sources: dict[str, list[str]] = {}
    exact = [found for line in lines if (found := EXACT.fullmatch(line))]
    for found in exact:
        name, marker = normal(found[1]), (found[3] or "").strip()
        versions = [package for package in packages if normal(package["name"]) == name]
        same = [package for package in versions if package["version"] == found[2]] or versions
        source = next((it["source"] for it in same if it.get("source", {}).get("type") == "legacy"), None)
        if source:
            index = normal(re.sub(r"\W", "-", source["reference"]))
            indexes[index] = source["url"]
            condition = f", marker = {json.dumps(marker)}" if marker and len(versions) > 1 else ""
            sources.setdefault(name, []).append(f'{{index = "{index}"{condition}}}')
    text = f'[project]\nname = "muster-packages"\nversion = "0"\ndependencies = {json.dumps([it[0] for it in exact])}\n'
    for index, url in indexes.items():
        text += f'[[tool.uv.index]]\nname = "{index}"\nurl = {json.dumps(url)}\nexplicit = true\n'
    return text + "[tool.uv.sources]\n" + "".join(f"{name} = [{', '.join(its)}]\n" for name, its in sources.items())


def install_dependencies(root: Path, uv: str, options: list[str], pinned: list[str]) -> None:
    folder = root / "scratch/export"
    folder.mkdir()
    must("export", "--without-urls", "--output", str(folder / "all.txt"), *options)
    packages = read(LOCK).get("package", [])
    hashed = [line for line in (folder / "all.txt").read_text("utf-8").replace("\\\n", "").splitlines() if line]
    lines = [line.split("--hash")[0].strip() for line in hashed]
    (folder / "others.txt").write_text("\n".join(line for line in lines if not EXACT.fullmatch(line)), "utf-8")
    checked = [re.sub(r"\[.*?\]==", "==", full) for full, line in zip(hashed, lines) if EXACT.fullmatch(line)]
    (folder / "hashes.txt").write_text("\n".join(pinned or checked), "utf-8")
    (folder / "pyproject.toml").write_text(uv_project(pinned or lines, packages), "utf-8")
    for name, value in list(os.environ.items()):
        if name.startswith("POETRY_HTTP_BASIC_"):
            os.environ.setdefault(name.replace("POETRY_HTTP_BASIC_", "UV_INDEX_"), value)
    command = [uv, "pip", "install", "--no-deps", "-r", "pyproject.toml"]
    for option, name in (("-r", "others.txt"), ("-c", "hashes.txt")):
        command += [option, name] if (folder / name).stat().st_size else []
    if os.environ.get("PIP_NO_INDEX", "0").lower() not in ("", "0", "false", "no", "off"):
        command.append("--no-index")
    if subprocess.run(command, cwd=folder, check=False).returncode:
        sys.exit(1)


def install_root(root: Path, can_fail: bool) -> None:
    """Many projects are no package, and their users add `--no-root`."""
    error = poetry("install", "--only-root")
    if error and not can_fail:
        sys.exit(f"error: Poetry cannot install the project: {error}")
    if error:
        with (root / "out/notes").open("a", encoding="utf-8") as notes:
            print(f"the task has the project's dependencies, but not the project itself: {error[:200]}", file=notes)


def install(root: Path, uv: str, options: list[str]) -> None:
    os.environ["POETRY_KEYRING_ENABLED"] = "false"
    settings = read(PROJECT).get("tool", {}).get("poetry", {})
    has_lock = LOCK.exists()
    before, text = PROJECT.stat(), PROJECT.read_bytes()
    if not has_lock:
        lock(settings.get("source", []))
    # Without a lock file, another worker may have decided on the versions of the job.
    pinned = [] if has_lock else (root / "scratch/versions").read_text().splitlines()
    install_dependencies(root, uv, options, pinned)
    if settings.get("package-mode", True):
        install_root(root, can_fail="build" not in settings)
    if not has_lock:
        # Tasks get the files that a build has added or changed.
        LOCK.unlink()
        PROJECT.write_bytes(text)
        os.utime(PROJECT, ns=(before.st_atime_ns, before.st_mtime_ns))


if len(sys.argv) > 1:
    install(Path(sys.argv[1]), sys.argv[2], sys.argv[3:])
else:
    print(python_versions())
