#!/usr/bin/env python3
"""Measures the gateway with wrk on the loopback interface: against nginx as a proxy, and during faults.

The backend is nginx with `return 200`, as a service. Both proxies have the same number of threads, keep their
connections to it, and write no access log. Their rounds alternate, so other load on the machine affects both.
The exit code is 1 if a request has failed during a fault, or if capturing 5 % costs more than a tenth of the rate.
"""

import argparse
import contextlib
import json
import os
import platform
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[2]
BINARY = os.environ.get("MUSTER_BIN", str(REPOSITORY / "target/release/muster"))
NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
LIMIT = 120  # seconds for one step
Json = dict[str, Any]

NGINX_CONF = """daemon off; {processes} pid nginx.pid; error_log stderr;
events {{ worker_connections 4096; }}
http {{
  access_log off; keepalive_requests 100000000;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  {servers}
}}
"""
BACKEND = """server {{ listen $MUSTER_HOST:$MUSTER_PORT;
  location /health {{ return 200; }} location /pid {{ return 200 \\$pid; }} location / {{ {answer} }} }}"""
PROXY = """upstream backend {{ server {backend}; keepalive 256; keepalive_requests 100000000; }}
server {{ listen {address}; location /web/ {{
  proxy_pass http://backend/; proxy_http_version 1.1; proxy_set_header Connection "";
  proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; }} }}"""
# wrk counts statuses from 400 as errors.
REPORT = """done = function(summary, latency)
  local e = summary.errors
  print(string.format("result %d %d %d %d %d", summary.requests, e.connect + e.read + e.write + e.status + e.timeout,
    summary.duration, latency:percentile(50), latency:percentile(99)))
end
"""


def until(what: str, is_reached: Callable[[], object]) -> None:
    deadline = time.monotonic() + LIMIT
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, subprocess.CalledProcessError):
            if is_reached():
                return
        time.sleep(0.1)
    raise TimeoutError(f"waited {LIMIT} s for {what}")


def free_address() -> str:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{free.getsockname()[1]}"


def get(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=LIMIT) as answer:
        return str(answer.read().decode())


@dataclass
class Result:
    requests: int
    failed: int
    microseconds: int
    p50_us: int
    p99_us: int


class Cluster:
    """Three members, three workers and a gateway."""

    def __init__(self, top: Path) -> None:
        self.top = top
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("MUSTER_")}
        self.env["MUSTER_CONFIG_DIR"] = str(top / "config")
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.gateway = free_address()
        self.url = f"http://{self.gateway}/web/"
        (top / "report.lua").write_text(REPORT)

    def spawn(self, name: str, *command: str) -> None:
        with open(self.top / f"{name}.log", "wb") as log:
            self.processes[name] = subprocess.Popen(command, env=self.env, stdout=log, stderr=log)

    def muster(self, *arguments: str, check: bool = True) -> str:
        command = [BINARY, *arguments]
        return subprocess.run(command, env=self.env, capture_output=True, text=True, check=check, timeout=LIMIT).stdout

    def json(self, *arguments: str) -> Json:
        return dict(json.loads(self.muster(*arguments, "--output", "json")))

    def voters(self) -> dict[str, str]:
        members = self.json("cluster", "status")["members"]
        return {one["address"]: one["role"] for one in members if one["role"] in ("leader", "follower")}

    def start(self, threads: int) -> None:
        members = [free_address() for _ in range(3)]
        join = ["--join-token-file", f"{self.top}/c0/join-token", "--join"]
        for n, address in enumerate(members):
            place = ["--data-dir", f"{self.top}/c{n}", "--listen", address, "--store-url", f"file://{self.top}/store"]
            self.spawn(address, BINARY, "coordinator", *place, *([*join, members[0]] if n else ["--bootstrap"]))
            until(f"member {address}", lambda: address in self.voters())  # noqa: B023
        for name in ("w1", "w2", "w3"):
            options = ["--data-dir", f"{self.top}/{name}", "--cpus", "8", "--notice-sources", "", "--isolation", "none"]
            self.spawn(name, BINARY, "worker", "--name", name, *options, *join, ",".join(members))
        self.spawn("gateway", BINARY, "gateway", "--listen", self.gateway, "--threads", str(threads))
        until("the workers", lambda: len(self.json("workers")["workers"]) == 3)
        until("the gateway", lambda: self.json("service", "list")["gateways"])

    def stop(self) -> None:
        for process in self.processes.values():
            process.terminate() if process.args[0] == NGINX else process.kill()  # type: ignore[index]
            process.wait()
        # Shims outlive their agents on purpose. They and the replicas name the directory.
        for entry in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if os.fsencode(f"{self.top}/") in (entry / "cmdline").read_bytes():
                    os.kill(int(entry.name), signal.SIGKILL)

    def deploy(
        self, service: Json, deploy: Json | None = None, answer: str = "return 200 ok;", name: str = "web"
    ) -> str:
        """Deploys the backend, and returns the state in which the job ends."""
        conf = NGINX_CONF.format(processes="master_process off;", servers=BACKEND.format(answer=answer))
        run = f'cat >nginx.conf <<END\n{conf}END\nexec {NGINX} -e stderr -p "$PWD" -c nginx.conf'
        fields = {"auth": "none", "health": {"path": "/health"}, **service}
        task = {"run": run, "service": fields, "deploy": deploy or {}}
        (self.top / "job.json").write_text(json.dumps({"name": name, "tasks": {"serve": task}}))
        job = self.muster("submit", str(self.top / "job.json")).strip()
        self.muster("wait", job, check=False)
        return str(self.json("show", job)["state"])

    def settled(self, count: int, is_wanted: Callable[[Json], bool] = lambda _: True) -> list[Json]:
        """Waits until the service has exactly so many replicas, which are ready and wanted."""
        replicas: list[Json] = []

        def is_settled() -> bool:
            replicas[:] = self.json("service", "show", "web")["replicas"]
            return len(replicas) == count and all(one["state"] == "ready" and is_wanted(one) for one in replicas)

        until(f"{count} ready replicas", is_settled)
        return replicas

    def begin_wrk(self, url: str, connections: int, seconds: int) -> subprocess.Popen[str]:
        options = ["-t1", f"-c{connections}", f"-d{seconds}s", "--timeout", "30s", "-s", f"{self.top}/report.lua"]
        return subprocess.Popen(["wrk", *options, url], stdout=subprocess.PIPE, text=True)

    def wrk(self, url: str, connections: int, seconds: int) -> Result:
        return result_of(self.begin_wrk(url, connections, seconds))


def result_of(wrk: subprocess.Popen[str]) -> Result:
    text = wrk.communicate()[0]
    found = re.search(r"^result (.*)", text, re.MULTILINE)
    if not found:
        raise RuntimeError(f"wrk has no result: {text}")
    return Result(*map(int, found[1].split()))


def compare(cluster: Cluster, threads: int, rounds: int, seconds: int) -> None:
    cluster.deploy({})
    backend, proxy = cluster.settled(1)[0]["address"], free_address()
    servers = PROXY.format(backend=backend, address=proxy)
    conf = NGINX_CONF.format(processes=f"worker_processes {threads};", servers=servers)
    (cluster.top / "nginx.conf").write_text(conf)
    cluster.spawn("nginx", str(NGINX), "-e", "stderr", "-p", str(cluster.top), "-c", "nginx.conf")
    ways = {"direct": f"http://{backend}/", "nginx": f"http://{proxy}/web/", "gateway": cluster.url}
    until("all three ways", lambda: all(get(url) == "ok" for url in ways.values()))
    rate: dict[str, list[float]] = {name: [] for name in ways}
    calm: dict[str, list[Result]] = {name: [] for name in ways}
    for _ in range(rounds):
        for name, url in ways.items():
            busy = cluster.wrk(url, 64, seconds)
            rate[name].append(busy.requests / busy.microseconds * 1e6)
            calm[name].append(cluster.wrk(url, 1, seconds))
            if busy.failed or calm[name][-1].failed:
                raise RuntimeError(f"requests have failed: {name}")
    print("| way | requests/s, 64 connections | p50, 1 connection | p99, 1 connection |\n|---|---|---|---|")
    p99 = {name: statistics.median(one.p99_us for one in calm[name]) / 1e3 for name in ways}
    for name in ways:
        p50 = statistics.median(one.p50_us for one in calm[name]) / 1e3
        print(f"| {name} | {statistics.median(rate[name]):,.0f} | {p50:.3f} ms | {p99[name]:.3f} ms |")
    ratios = [ours / theirs for ours, theirs in zip(rate["gateway"], rate["nginx"], strict=True)]
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    print(f"\nrequests/s of the gateway to those of nginx: {statistics.median(ratios):.2f} ({spread}); target 0.7")
    print(f"added p99: {p99['gateway'] - p99['direct']:.3f} ms; target 1 ms")


def capture(cluster: Cluster, rounds: int, seconds: int) -> bool:
    """Compares two equal services, of which one captures. Returns whether the target is met without a loss."""
    cluster.deploy({})
    cluster.deploy({"capture": {"share": 0.05, "publish": "traffic/cap", "every": "1s"}}, name="cap")
    urls = {name: f"http://{cluster.gateway}/{name}/" for name in ("web", "cap")}
    until("both services", lambda: all(get(url) == "ok" for url in urls.values()))
    ratios, sent = [], 0
    for n in range(rounds):
        rate = {}
        for name in sorted(urls, reverse=n % 2 == 0):
            one = cluster.wrk(urls[name], 64, seconds)
            if one.failed:
                raise RuntimeError(f"requests have failed: {name}")
            rate[name] = one.requests / one.microseconds
            sent += one.requests if name == "cap" else 0
            time.sleep(3)  # The last version must not be stored during the next measurement.
        ratios.append(rate["cap"] / rate["web"])
    counts = cluster.json("service", "show", "cap")["service"]["capture"]
    cluster.muster("service", "delete", "cap")
    ratio, spread = statistics.median(ratios), f"{min(ratios):.2f} to {max(ratios):.2f}"
    print(f"requests/s with a capture of 5 % to those without: {ratio:.2f} ({spread}); target 0.9")
    print(f"of {sent:,} requests, {counts['stored']:,} were stored and {counts['lost']:,} lost")
    return bool(ratio >= 0.9 and counts["lost"] == 0 and counts["stored"] > 0.04 * sent)


def cold_starts(cluster: Cluster, rounds: int) -> None:
    cluster.deploy({"replicas": {"min": 0, "max": 1}, "scale": {"down_after": "1s"}})
    times = []
    for _ in range(rounds):
        cluster.settled(0)
        begun = time.monotonic()
        get(cluster.url)
        times.append((time.monotonic() - begun) * 1e3)
    print(f"first answer from zero replicas: {statistics.median(times):.0f} ms ({min(times):.0f} to {max(times):.0f})")


def faults(cluster: Cluster, requests: int) -> int:
    """Returns the number of failed requests. wrk repeats none."""
    service = {"replicas": 2}

    def expect(state: str, found: str) -> None:
        if found != state:
            raise RuntimeError(f"the deployment has {found}: {cluster.muster('service', 'show', 'web')}")

    def stop_canary() -> None:
        canary = {"weight": 10, "for": "10m", "stop_if": "error_rate > 0.01"}
        expect("failed", cluster.deploy(service, {"canary": canary}, "return 500;"))

    def kill_replica() -> None:
        before = {one["job"] for one in cluster.settled(2)}
        os.kill(int(get(f"{cluster.url}pid")), signal.SIGKILL)
        until("a new replica", lambda: {one["job"] for one in cluster.settled(2)} != before)

    def preempt() -> None:
        worker = cluster.settled(2)[0]["worker"]
        cluster.muster("worker", "notice", worker, "--in", "2m")
        cluster.settled(2, lambda replica: replica["worker"] != worker)

    def kill_leader() -> None:
        leader = next(address for address, role in cluster.voters().items() if role == "leader")
        cluster.processes[leader].kill()
        until("a new leader", lambda: any(r == "leader" and a != leader for a, r in cluster.voters().items()))

    steps: dict[str, Callable[[], None]] = {
        "rollout": lambda: expect("succeeded", cluster.deploy(service)),
        "stopped canary": stop_canary,
        "killed replica": kill_replica,
        "preempted machine": preempt,
        "death of the leader": kill_leader,
    }
    expect("succeeded", cluster.deploy(service))
    cluster.settled(2)
    print("\n| fault | requests | failed |\n|---|---|---|")
    failed = 0
    for name, step in steps.items():
        with load(cluster) as results:
            step()
            cluster.settled(2)
        while sum(one.requests for one in results) < requests and len(results) < 100:
            results.append(cluster.wrk(cluster.url, 16, 2))
        failed += sum(one.failed for one in results)
        print(f"| {name} | {sum(one.requests for one in results):,} | {sum(one.failed for one in results)} |")
    return failed


@contextlib.contextmanager
def load(cluster: Cluster) -> Iterator[list[Result]]:
    """Runs wrk from a second before the block until a second after it, and then adds its result."""
    results: list[Result] = []
    wrk = cluster.begin_wrk(cluster.url, 16, 3 * LIMIT)
    try:
        time.sleep(1)
        yield results
        time.sleep(1)
    finally:
        wrk.send_signal(signal.SIGINT)
    results.append(result_of(wrk))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3, help="length of one measurement")
    parser.add_argument("--threads", type=int, default=1, help="threads of the gateway, and processes of nginx")
    parser.add_argument("--requests", type=int, default=100_000, help="least number for each fault")
    parser.add_argument("--only", choices=["compare", "capture", "cold", "faults"])
    options = parser.parse_args()
    if not NGINX or not shutil.which("wrk"):
        sys.exit("error: nginx or wrk is missing\nhint: apt install nginx wrk")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="mb", ignore_cleanup_errors=True) as top:
        cluster = Cluster(Path(top))
        try:
            print(f"{cluster.muster('--version').strip()} on {os.cpu_count()} cores of {platform.machine()}\n")
            cluster.start(options.threads)
            if options.only in (None, "compare"):
                compare(cluster, options.threads, options.rounds, options.seconds)
            is_slow = options.only in (None, "capture") and not capture(cluster, options.rounds, options.seconds)
            if options.only in (None, "cold"):
                cold_starts(cluster, options.rounds)
            return int((options.only in (None, "faults") and faults(cluster, options.requests) > 0) or is_slow)
        finally:
            cluster.stop()


if __name__ == "__main__":
    sys.exit(main())
