#!/usr/bin/env python3
"""Makes a server on loopback behave like S3: each request gets a limited rate, and waits for its first byte.

It relays bytes without reading them, so a request begins when a client sends after an answer. Above `--requests` at
once it answers `SlowDown`, and `--cut` closes that share of the connections in the middle of a request.
`--requests-log` gets the first line of each request.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import random
import select
import socket
import threading
import time

PIECE_BYTES = 64 << 10
# What a client may send before the link has passed it on. The usual 6 MiB would hide a second of the limit.
SOCKET_BYTES = 256 << 10
SLOW_DOWN_BODY = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"
SLOW_DOWN = b"HTTP/1.1 503 Slow Down\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(SLOW_DOWN_BODY)
# A connection without bytes for so long has no request.
IDLE_SECONDS = 0.1


class Link:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.turns = threading.Semaphore(options.requests)

    def note_request(self, client: socket.socket) -> None:
        # A client that closes its connection has sent no request.
        if self.options.requests_log and (head := client.recv(1024, socket.MSG_PEEK)):
            with open(self.options.requests_log, "ab") as log:
                log.write(head.partition(b"\r")[0] + b"\n")

    def serve(self, client: socket.socket) -> None:
        with client, socket.create_connection(("127.0.0.1", self.options.to)) as server, contextlib.suppress(OSError):
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            pipe = os.pipe()
            try:
                Relay(self, client, server, pipe).run()
            finally:
                for descriptor in pipe:
                    os.close(descriptor)


class Relay:
    """One connection."""

    def __init__(self, link: Link, client: socket.socket, server: socket.socket, pipe: tuple[int, int]) -> None:
        self.link = link
        self.client = client
        self.server = server
        self.pipe = pipe
        self.has_turn = False
        self.is_answering = True
        self.due = 0.0
        self.bytes_to_cut = float("inf")

    def run(self) -> None:
        try:
            while self.step():
                pass
        finally:
            self.free_turn()

    def step(self) -> bool:
        """Passes one piece on. Returns whether the connection stays."""
        waiting = select.poll()
        for end in (self.client, self.server):
            waiting.register(end, select.POLLIN)
        ready = {descriptor for descriptor, _ in waiting.poll(IDLE_SECONDS * 1000 if self.has_turn else None)}
        if self.server.fileno() in ready:
            # `100 Continue` is no answer.
            if not self.is_answering and not self.server.recv(12, socket.MSG_PEEK).endswith(b" 100"):
                self.is_answering = True
                time.sleep(self.link.options.first_byte)
            return self.forward(self.server, self.client)
        if not ready:
            if self.is_answering:
                self.free_turn()
            return True
        if self.is_answering and not self.begin():
            return False
        return self.forward(self.client, self.server)

    def begin(self) -> bool:
        self.link.note_request(self.client)
        self.has_turn = self.has_turn or self.link.turns.acquire(blocking=False)
        if not self.has_turn:
            self.client.sendall(SLOW_DOWN + SLOW_DOWN_BODY)
            self.client.shutdown(socket.SHUT_WR)
            # A close with unread bytes would reset the connection before the client has the answer.
            while self.client.recv(1 << 20):
                pass
            return False
        self.is_answering = False
        is_cut = random.random() < self.link.options.cut
        self.bytes_to_cut = random.randrange(1 << 20) if is_cut else float("inf")
        return True

    def free_turn(self) -> None:
        if self.has_turn:
            self.has_turn = False
            self.link.turns.release()

    def forward(self, source: socket.socket, target: socket.socket) -> bool:
        count = os.splice(source.fileno(), self.pipe[1], PIECE_BYTES)
        left = count
        while left:
            left -= os.splice(self.pipe[0], target.fileno(), left)
        # A thread that the system has delayed may catch up a little, but an idle one saves nothing up.
        now = time.monotonic()
        self.due = max(self.due, now - 0.02) + count / self.link.options.rate
        if self.due > now:
            time.sleep(self.due - now)
        self.bytes_to_cut -= count
        return count > 0 and self.bytes_to_cut > 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--to", type=int, required=True, help="the port of the server")
    parser.add_argument("--rate", type=float, default=5e6, help="bytes per second of each request")
    parser.add_argument("--first-byte", type=float, default=0.03, help="seconds")
    parser.add_argument("--requests", type=int, default=100_000)
    parser.add_argument("--cut", type=float, default=0)
    parser.add_argument("--requests-log", metavar="FILE")
    options = parser.parse_args()
    link = Link(options)
    with socket.create_server(("127.0.0.1", options.port), backlog=1024) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SOCKET_BYTES)
        while True:
            threading.Thread(target=link.serve, args=(listener.accept()[0],), daemon=True).start()


if __name__ == "__main__":
    main()
