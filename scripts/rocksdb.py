"""Builds RocksDB once as a static library, which the crate `librocksdb-sys` then links.

The crate compiles 343 C++ files one by one, and most of that time goes into the same headers. Here
its own build script compiles the same files in groups: it gets a list of files that include the
originals. Definitions, flags and features are therefore those of the crate, whatever its version.

`scripts/env.sh` chooses the directory (`MUSTER_ROCKSDB`) by crate version, compiler and flags, and
sets `ROCKSDB_LIB_DIR` once the library is there. Without it, Cargo lets the crate compile RocksDB.

`packaging/binary.sh` passes a target of cargo-zigbuild, as in `x86_64-unknown-linux-gnu.2.34`, and a
directory of its own.
"""

import fcntl
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
LIBRARY = "librocksdb.a"
# Files for each group. Larger groups save little more and need more memory: up to 2 GB each.
GROUP_SIZE = 20
# Calls of the operating system depend on macros that system headers define: these stay apart.
SINGLE = ("env/", "port/")


def log(text: str) -> None:
    print(f"rocksdb: {text}", file=sys.stderr, flush=True)


def grouped(sources: list[str]) -> list[list[str]]:
    """The files to compile together, in the order of the list."""
    apart = [[source] for source in sources if source.startswith(SINGLE)]
    rest = [source for source in sources if not source.startswith(SINGLE)]
    return [rest[i : i + GROUP_SIZE] for i in range(0, len(rest), GROUP_SIZE)] + apart


def crate() -> tuple[Path, list[str]]:
    """Directory of the crate's sources, and the features that this workspace enables."""
    command = ["cargo", "metadata", "--format-version=1", "--locked"]
    output = subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout
    metadata: dict[str, Any] = json.loads(output)
    package = next(p for p in metadata["packages"] if p["name"] == "librocksdb-sys")
    node = next(n for n in metadata["resolve"]["nodes"] if n["id"] == package["id"])
    return Path(package["manifest_path"]).parent, list(node["features"])


def write_groups(copy: Path) -> None:
    """Replaces the crate's list of files by files that include them."""
    listed = copy / "rocksdb_lib_sources.txt"
    names = [line.strip() for line in listed.read_text().splitlines() if line.strip()]
    # The crate brings its own version of this file and skips the one in the list.
    groups = grouped([name for name in names if name != "util/build_version.cc"])
    (copy / "rocksdb/groups").mkdir()
    written = []
    for number, group in enumerate(groups):
        name = f"groups/{number:03}.cc"
        (copy / "rocksdb" / name).write_text("".join(f'#include "{file}"\n' for file in group))
        written.append(name)
    listed.write_text("\n".join(written) + "\n")


def release_profile() -> str:
    """The workspace's release profile: it decides about optimisation and debug information."""
    section = (ROOT / "Cargo.toml").read_text().split("[profile.release]", 1)[1]
    return "[profile.release]" + section.split("\n[", 1)[0] + "\n"


def build(work: Path, zig_target: str | None) -> Path:
    """Runs the crate's build script on the groups and returns the library."""
    sources, features = crate()
    copy = work / "librocksdb-sys"
    shutil.copytree(sources, copy)
    write_groups(copy)
    package = work / "library"
    (package / "src").mkdir(parents=True)
    (package / "src/lib.rs").touch()
    (package / "Cargo.toml").write_text(
        '[package]\nname = "rocksdb-library"\nversion = "0.0.0"\nedition = "2024"\n'
        "[workspace]\n"
        '[dependencies.librocksdb-sys]\npath = "../librocksdb-sys"\ndefault-features = false\n'
        f"features = {json.dumps(features)}\n" + release_profile()
    )
    # The same versions of all other crates, so that Cargo compiles them once for both.
    shutil.copy(ROOT / "Cargo.lock", package)
    verb = ["zigbuild", "--target", zig_target] if zig_target else ["build"]
    subprocess.run(
        ["cargo", *verb, "--release", "--offline", "--quiet", "--manifest-path", package / "Cargo.toml"],
        cwd=package,
        check=True,
    )
    target = Path(os.environ.get("CARGO_TARGET_DIR", package / "target"))
    if zig_target:
        target /= zig_target.partition(".")[0]
    found = target.glob(f"release/build/librocksdb-sys-*/out/{LIBRARY}")
    return max(found, key=lambda path: path.stat().st_mtime)


def main() -> int:
    directory = Path(os.environ["MUSTER_ROCKSDB"])
    directory.parent.mkdir(parents=True, exist_ok=True)
    with open(directory.parent / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if (directory / LIBRARY).exists():
            return 0
        log(f"compiling RocksDB once for all builds, into {directory}: about 6 minutes on two cores")
        start = time.monotonic()
        with tempfile.TemporaryDirectory(dir=directory.parent, prefix="build-") as work:
            try:
                library = build(Path(work), sys.argv[1] if len(sys.argv) > 1 else None)
            except (subprocess.CalledProcessError, OSError, StopIteration, ValueError) as error:
                log(f"not built in groups ({error}); the crate will compile RocksDB itself, file by file")
                return 0
            ready = Path(work) / "ready"
            ready.mkdir()
            shutil.copy(library, ready)
            shutil.rmtree(directory, ignore_errors=True)
            ready.rename(directory)
            shutil.rmtree(library.parent.parent, ignore_errors=True)
        log(f"built in {time.monotonic() - start:.0f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
