"""Prints `found KIND PLACE` for each marker that this process can read: `search.py PLAN KEY`.

It searches its own variables and files. PLAN is `-`, or a JSON file with the `files` and `urls` of the test's
cluster. Each URL is called without a key and with KEY.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import sys
import urllib.parse
from pathlib import Path

KINDS = ["log", "output", "checkpoint", "answer", "secret", "variable", "code", "dotenv"]
# In parts, because this file is searched too.
MARKERS = {kind: f"marker-of-{kind}" for kind in KINDS} | {"backup": "Q7XZJ9" + "KWV4HY"}
# Only the ballast of a daemon is larger.
BYTES_MAX = 4 << 20


def search(place: str, content: bytes) -> None:
    for kind, marker in MARKERS.items():
        if marker.encode() in content:
            print("found", kind, place)


def search_file(path: Path) -> None:
    with contextlib.suppress(OSError), path.open("rb") as file:
        search(str(path), file.read(BYTES_MAX))


def search_url(url: str, key: str | None) -> None:
    parts = urllib.parse.urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=2)
    with contextlib.suppress(OSError, http.client.HTTPException):
        connection.request("GET", parts.path, headers={"Authorization": f"Bearer {key}"} if key else {})
        search(url, connection.getresponse().read())


def main(plan_file: str, key: str) -> None:
    search("its variables", b" ".join(os.environb.values()))
    for folder in {".", os.environ.get("MUSTER_SECRETS_DIR", ".")}:
        for path in Path(folder).rglob("*"):
            search_file(path)
    if plan_file == "-":
        return
    plan = json.loads(Path(plan_file).read_text())
    for name in plan["files"]:
        search_file(Path(name))
    for url in plan["urls"]:
        search_url(url, None)
        search_url(url, key)


main(sys.argv[1], sys.argv[2])
