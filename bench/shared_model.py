#!/usr/bin/env python3
"""Lets one worker, and then a gang, read a model from a hub with a limited rate.

Fails if the hub sends the gang more than 1.5 times the model, gets more than 3 requests for a file, or if the gang
needs more than 2.5 times as long as the single worker. Needs the size of the model on disk once for each worker.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import re
import sys
import tempfile
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from inputs import address, serving, timed
from pairs import HERE

COMMIT = "c" * 40
PIECE = 256 << 10


class Hub(ThreadingHTTPServer):
    """Has the same files in each repository. As on Hugging Face, only the large ones are at another address."""

    request_queue_size = 256

    def __init__(self, mib: int, rate: float) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.files = {f"model-{n}.safetensors": os.urandom(1 << 19) * mib for n in (1, 2)} | {"config.json": b"{}"}
        self.tree = json.dumps([node(name, data) for name, data in self.files.items()]).encode()
        self.rate = rate * (1 << 20)
        self.lock = threading.Lock()
        self.free_at = 0.0
        self.sent = 0
        self.requests = Counter[str]()

    def pace(self, count: int) -> None:
        with self.lock:
            self.sent += count
            self.free_at = due = max(self.free_at, time.monotonic() - 0.05) + count / self.rate
        time.sleep(max(0, due - time.monotonic()))


def node(name: str, data: bytes) -> dict[str, object]:
    large = {"lfs": {"oid": hashlib.sha256(data).hexdigest()}} if name.endswith("tensors") else {}
    oid = hashlib.sha1(b"blob %d\0" % len(data) + data).hexdigest()
    return {"type": "file", "path": name, "size": len(data), "oid": oid, **large}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Hub

    def do_GET(self) -> None:
        name = self.path.rsplit("/", 1)[1]
        if self.path.startswith("/api/"):
            self.answer(200, self.server.tree if "/tree/" in self.path else json.dumps({"sha": COMMIT}).encode(), {})
            return
        if "/resolve/" in self.path:
            with self.server.lock:
                self.server.requests[name] += 1
            if name.endswith("tensors"):
                self.answer(302, b"", {"Location": f"/cdn/{name}"})
                return
        data = memoryview(self.server.files[name])
        if asked := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("Range", "")):
            first, last = int(asked[1]), int(asked[2])
            self.answer(206, data[first : last + 1], {"Content-Range": f"bytes {first}-{last}/{len(data)}"})
        else:
            self.answer(200, data, {})

    def do_HEAD(self) -> None:
        self.do_GET()

    def answer(self, status: int, body: bytes | memoryview, headers: dict[str, str]) -> None:
        self.send_response_only(status)
        for name, value in {"Content-Length": str(len(body)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        for at in range(0, len(body) if self.command == "GET" else 0, PIECE):
            piece = body[at : at + PIECE]
            self.server.pace(len(piece))
            self.wfile.write(piece)


def measure(args: argparse.Namespace, hub: Hub, top: Path, ranks: int) -> float:
    """The time of a job whose program ends at once. No worker has its repository yet."""
    task: dict[str, object] = {"run": "true", "inputs": {"model": f"hf://org/for-{ranks}"}, "resources": {"gpus": 1}}
    if ranks > 1:
        task["workers"] = ranks
    (top / "job.json").write_text(json.dumps({"tasks": {"read": task}}))
    hub.sent = 0
    hub.requests.clear()
    return timed(args.ours, "submit", "--wait", f"{top}/job.json")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--rate", type=float, default=32, help="of the hub, in MiB/s")
    parser.add_argument("--ranks", type=int, default=8)
    parser.add_argument("--ours", type=os.path.abspath, default=str(HERE.parent / "target/release/muster"))
    args = parser.parse_args()
    for name in [name for name in os.environ if name.startswith(("HF_", "MUSTER_"))]:
        del os.environ[name]
    hub = Hub(args.mib, args.rate)
    threading.Thread(target=hub.serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as folder:
        top = Path(folder)
        top.chmod(0o711)
        os.environ.update(HF_ENDPOINT=f"http://127.0.0.1:{hub.server_port}", MUSTER_CONFIG_DIR=f"{top}/config")
        dev = [args.ours, "dev", f"--data-dir={top}/dev", f"--listen={address()}", "--notice-sources="]
        dev += [f"--workers={args.ranks}", "--gpus=1xH100-80GB"]
        with serving(dev, [args.ours, "run", "--", "true"], top / "config"):
            alone = measure(args, hub, top, 1)
            gang = measure(args, hub, top, args.ranks)
    copies, requests = hub.sent / (args.mib << 20), max(hub.requests.values())
    print(f"one worker {alone:.1f} s, {args.ranks} ranks {gang:.1f} s: {gang / alone:.2f} times as long")
    print(f"for the gang, the hub sent {copies:.2f} times the model, and got at most {requests} requests for a file")
    sys.exit(copies > 1.5 or requests > 3 or gang > 2.5 * alone)


if __name__ == "__main__":
    main()
