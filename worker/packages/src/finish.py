"""Runs in a new environment: finish.py ROOT CLIENT UV [TRAIT…]. Prints its versions, points editable installs to
the workdir of each task, adds what tasks need, and compiles it. Conda projects can have Python 3.7."""

from __future__ import annotations

import contextlib
import json
import multiprocessing
import os
import py_compile
import re
import shutil
import subprocess
import sys
import sysconfig
import warnings
import zipfile
from importlib.util import MAGIC_NUMBER, cache_from_source
from pathlib import Path

WORKDIR = '__import__("os").environ.get("MUSTER_WORKDIR", "/nonexistent")'
PIP = '#!/bin/sh\nexec "${0%/*}/python" -m pip "$@"\n'
NO_PIP = "#!/bin/sh\necho 'error: this environment has no pip; add it to the file in `packages`' >&2\nexit 1\n"
GUARD = '#!/bin/sh\nexec "${0%/*}/python" -I -m _muster_guard "${0##*/}" "$@"\n'
# uv sets this variable for the programs that it runs.
HOOK = 'import os; "UV_RUN_RECURSION_DEPTH" in os.environ and __import__("_muster_guard").check_parents()\n'
# Each process needs memory, and a build has that of its task.
COMPILERS_MAX = 16


def replace(file: Path, text: str, mode: int = 0o644) -> None:
    """Other environments can have hard links to the old file."""
    with contextlib.suppress(FileNotFoundError):
        file.unlink()
    file.write_text(text, "utf-8", "surrogateescape")
    file.chmod(mode)


def relocate(file: Path, work: str) -> None:
    """Build backends write the path as a line of a `.pth` file, or as a string in a module."""
    old = file.read_text("utf-8", "surrogateescape")
    path = re.escape(work)
    new = re.sub(f"(r?['\"]){path}", lambda found: f"{WORKDIR} + {found[1]}", old)
    new = re.sub(f"(?m)^{path}(.*)", lambda found: f"import sys; sys.path.append({WORKDIR} + {found[1]!r})", new)
    if new != old:
        replace(file, new)


def add_pip(site: Path) -> None:
    """Otherwise, `pip` is that of the machine. `ensurepip` would take seconds to install the same wheel."""
    folders = [Path(sysconfig.get_path("stdlib"), "ensurepip/_bundled"), sysconfig.get_config_var("WHEEL_PKG_DIR")]
    wheels = [wheel for folder in folders if folder for wheel in sorted(Path(folder).glob("pip-*.whl"))]
    if wheels and not (site / "pip").exists():
        with zipfile.ZipFile(wheels[-1]) as wheel:
            wheel.extractall(site)
    for name in ("pip", "pip3", f"pip3.{sys.version_info[1]}"):
        program = Path(sys.executable).with_name(name)
        if not program.exists():
            replace(program, PIP if (site / "pip").exists() else NO_PIP, 0o755)


def add_guard(root: Path, site: Path, uv: str, is_poetry: bool) -> None:
    """Puts `guard.py` in the place of the programs that would ignore an option or change the environment."""
    shutil.copy(root / "tools/guard.py", site / "_muster_guard.py")
    shutil.copy(root / "tools/choice.json", site / "_muster_guard.json")
    replace(site / "_muster_guard.pth", HOOK)
    for name, is_needed in (("uv", bool(uv)), ("poetry", is_poetry)):
        program = Path(sys.executable).with_name(name)
        if program.exists():
            program.rename(program.with_name(f".{name}"))
        elif not is_needed:
            continue
        elif name == "uv" and os.path.isabs(uv):
            # A sandbox or a container may not have the program of the worker.
            os.link(shared_copy(Path(uv), root / "downloads"), program.with_name(".uv"))
        replace(program, GUARD, 0o755)


def shared_copy(program: Path, downloads: Path) -> Path:
    """One file for all environments with this version of a program."""
    copy = downloads / re.sub(r"\W+", "-", subprocess.check_output([program, "--version"], text=True).strip())
    if not copy.exists():
        shutil.move(str(program), copy)
    return copy


def compile_file(source: str, kept: str | None) -> None:
    # Packages have files for other versions of Python, and templates.
    with contextlib.suppress(py_compile.PyCompileError, OSError), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        compiled = py_compile.compile(source, doraise=True)
        if compiled and kept:
            os.link(compiled, kept)


def compile_all(site: Path, bytecode: Path) -> None:
    """Tasks cannot write bytecode to the environment, so each would compile its imports again. A file from the
    downloads has one inode in all environments, so they share its bytecode too. Python corrects the path in it."""
    bytecode.mkdir(parents=True, exist_ok=True)
    missing = []
    for folder, folders, names in os.walk(site):
        sources = [os.path.join(folder, name) for name in names if name.endswith(".py")]
        if sources and "__pycache__" not in folders:
            os.mkdir(os.path.join(folder, "__pycache__"))
        # Half of the files of pandas and SciPy are tests.
        folders[:] = [name for name in folders if name not in ("__pycache__", "tests")]
        for source in sources:
            found = os.lstat(source)
            kept = f"{bytecode}/{found.st_ino}-{found.st_size}-{found.st_mtime_ns}"
            try:
                os.link(kept, cache_from_source(source))
            except FileExistsError:
                pass
            except OSError:
                if not os.path.exists(cache_from_source(source)):
                    missing.append((source, kept if found.st_nlink > 1 else None))
    if len(missing) < 100:
        for source_and_kept in missing:
            compile_file(*source_and_kept)
        return
    print(f"[muster] compiling {len(missing)} files", file=sys.stderr)
    count = min(len(os.sched_getaffinity(0)), COMPILERS_MAX)

    def compile_part(part: int) -> None:
        for source, kept in missing[part::count]:
            compile_file(source, kept)

    processes = [multiprocessing.get_context("fork").Process(target=compile_part, args=(n,)) for n in range(count)]
    for process in processes:
        process.start()
    for process in processes:
        process.join()


def print_pins(site: Path) -> None:
    print(f"python {sys.version_info[0]}.{sys.version_info[1]}")
    for info in site.glob("*.dist-info"):
        name, _, version = info.stem.rpartition("-")
        name = re.sub("[-_.]+", "-", name).lower()
        origin, installer = info / "direct_url.json", info / "INSTALLER"
        source = json.loads(origin.read_bytes()) if origin.exists() else {}
        vcs = source.get("vcs_info")
        if vcs:
            folder = f"#subdirectory={source['subdirectory']}" if "subdirectory" in source else ""
            print(f"vcs {name} @ {vcs['vcs']}+{source['url']}@{vcs['commit_id']}{folder}")
        elif not source and name != "pip" and installer.exists() and installer.read_text().strip() in ("pip", "uv"):
            stated = re.search(rb"(?m)^Version: *(\S+)", (info / "METADATA").read_bytes())
            print(f"pip {name}=={stated[1].decode() if stated else version}")


def main(root: Path, client: str, uv: str, traits: list[str]) -> None:
    site = Path(sysconfig.get_path("purelib"))
    # Extension modules are built beside their sources. All of these belong to the content, so the copy stays.
    if "compiled" not in traits:
        for file in [*site.glob("*.pth"), *site.glob("_*.py")]:
            relocate(file, str((root / "work").resolve()))
    # For a program that replaces or ignores PYTHONPATH.
    replace(site / "_muster_task.pth", f"{client}\n")
    add_guard(root, site, uv, "poetry" in traits)
    compile_all(site, root / "downloads/bytecode" / MAGIC_NUMBER.hex())
    add_pip(site)
    print_pins(site)


main(Path(sys.argv[1]), sys.argv[2], sys.argv[3], sys.argv[4:])
