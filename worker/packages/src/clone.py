"""Does for `-e git+URL` what pip does and uv refuses: clone.py ROOT FILE. It clones each repository into the
environment, names that directory in the build's copy of the requirements, and prints the commits."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

EDITABLE = re.compile(r"(?m)^[ \t]*(?:-e[ \t]*|--editable[ \t=]+)(?:(\S+?)[ \t]*@[ \t]*)??git\+(\S+)")
INCLUDED = re.compile(r"(?m)^[ \t]*(?:-r[ \t]*|--requirement[ \t=]+)(\S+)")
ROOT = Path(sys.argv[1])
PINS = dict(line.split()[1:] for line in (ROOT / "tools/pins").read_text().splitlines() if line.startswith("clone "))


def git(*words: str | Path) -> str:
    done = subprocess.run(["git", *words], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        sys.exit(1)
    return done.stdout.strip()


def cloned(line: re.Match[str]) -> str:
    url = urlsplit(os.path.expandvars(line[2]))
    fields = {name: values[0] for name, values in parse_qs(url.fragment).items()}
    path, _, revision = url.path.partition("@")
    name, bracket, extras = (line[1] or fields.get("egg") or Path(path).stem).partition("[")
    name = re.sub("[^a-z0-9]+", "-", name.lower())
    folder = ROOT / "out/env/src" / name
    if not folder.exists():
        print(f"[muster] cloning {name}", file=sys.stderr)
        git("clone", "--quiet", "--", f"{url.scheme}://{url.netloc}{path}", folder)
        revision = PINS.get(name, revision)
        if revision.startswith("refs/"):
            git("-C", folder, "fetch", "--quiet", "origin", revision)
            revision = "FETCH_HEAD"
        if revision:
            git("-C", folder, "checkout", "--quiet", revision, "--")
        git("-C", folder, "submodule", "update", "--quiet", "--init", "--recursive")
        print("clone", name, git("-C", folder, "rev-parse", "HEAD"))
    return f"-e {(folder / fields.get('subdirectory', '')).as_uri()}{bracket}{extras}"


def rewrite(file: Path, seen: set[Path]) -> None:
    if file in seen or not file.is_file():
        return
    seen.add(file)
    before, data = file.stat(), file.read_bytes()
    old = data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig", "replace")
    new = EDITABLE.sub(cloned, old)
    if new != old:
        file.chmod(0o644)
        file.write_text(new, "utf-8")
        # Tasks get the files that a build has changed, and this is none of them.
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    for included in INCLUDED.findall(old):
        rewrite((file.parent / included).resolve(), seen)


rewrite(Path(sys.argv[2]).resolve(), set())
