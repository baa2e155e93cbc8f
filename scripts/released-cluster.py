#!/usr/bin/env python3
"""Records the data of a cluster that later versions must open.

  MUSTER_BIN=OLD_MUSTER scripts/released-cluster.py KIND tests/released/COMMIT/data 127.93.N

creates `KIND.tar.gz` (the data directories) and `KIND.json` (what the cluster has answered) in that folder:

  cluster   three members and two workers with some jobs, stopped in order
  killed    three members and two workers, killed under load at different positions of the log
  cached    one member and two workers that have run cached tasks, and the files of these jobs

Run it once for a release, with the binary of that release. It uses only the standard library.

The members listen on addresses that begin with 127.93.N. These are part of the data, so a copy must use the same ones.
Each release needs its own N, because the tests of all releases run at the same time.
"""

import contextlib
import itertools
import json
import os
import pathlib
import re
import shutil
import signal
import struct
import subprocess
import sys
import tarfile
import tempfile
import threading
import time

BINARY = os.environ.get("MUSTER_BIN", "muster")
# It reads the positions of killed members. Set it to a later release for one that does not log them, such as 0.2.0.
READER = os.environ.get("MUSTER_READER_BIN", BINARY)
WORKERS = ["w1", "w2"]
LIMIT_SECONDS = 60
# Files that are created at every start, or that only a running process needs.
LEFT_OUT = {"ballast", "LOG", "shim.sock", "cache", "spare"}
# The folders of a recording, besides those of its members and workers.
OTHER_FOLDERS = ["store", "config", "jobs"]

# Fields that change with time: measurements, the month of a queue's budget, and its past use, which decays.
CHANGING = {"sample", "month", "past_share"}

JOBS = {
    "array": """
name: array
queue: research
labels: {team: vision}
params: {seeds: [1, 2]}
tasks:
  prepare: {run: "echo hello; echo 1 > $MUSTER_OUTPUT_DIR/data", outputs: {data: {path: data}}}
  train:
    needs: [prepare]
    inputs: {data: prepare.data}
    array: {matrix: {seed: "{{ params.seeds }}", lr: [0.1, 0.01]}}
    run: "cat $MUSTER_INPUT_DATA; test {{ matrix.seed }} != 2 || exit 3"
    resources: {gpus: {count: 1, model: [H100]}}
    retry: {attempts: 2, backoff: {initial: 100ms}}
  skipped: {needs: [train], run: "true"}
  report: {needs: [{task: train, when: finished}], run: "echo done"}
""",
    "saves": """
name: saves
budget: {usd: 5, on_exceed: warn}
tasks:
  t:
    run: "echo 7 > $MUSTER_CHECKPOINT_DIR/w; muster checkpoint commit $MUSTER_CHECKPOINT_DIR --step 7"
    checkpoint: {every: 1m}
    resources: {gpus: 2}
""",
    "gang": "name: gang\ntasks: {t: {workers: 2, resources: {gpus: 1}, run: 'echo rank $MUSTER_RANK'}}\n",
    "search": """
name: search
strict: true
tasks:
  tune:
    search: {metric: loss, goal: min, params: [{rate: 3}, {rate: 1}]}
    total_timeout: 1h
    run: |
      echo '{"step": 1, "loss": {{ matrix.rate }}}' >> "$MUSTER_METRICS_FILE"
""",
    # Index 13 waits for its second attempt when the job is held.
    "held": """
name: held
tasks:
  t:
    array: "10-19:3"
    run: "test $MUSTER_INDEX != 13"
    retry: {attempts: 2, backoff: {initial: 1h, max: 1h}}
""",
}

# The tasks of the jobs that are submitted in turns until the members are killed.
LOAD = {
    "plain": "t: {run: 'echo done'}",
    "array": "t: {array: '0-5%2', run: 'sleep 0.2'}",
    "fails": "t: {run: 'exit 3', retry: {attempts: 2, backoff: {initial: 100ms}}}, skipped: {needs: [t], run: 'true'}",
    "gpu": "t: {run: 'sleep 0.5', resources: {gpus: 1}}, then: {needs: [t], run: 'true'}",
}
# A task that runs when the cluster is killed. Its next attempt succeeds.
RUNNING = "t: {array: '0-1', run: 'test $MUSTER_ATTEMPT != 1 || sleep 600', retry: {attempts: 2}}"
# With this failpoint, a member acknowledges entries at once, and applies them later.
SLOW_APPLY = {"MUSTER_FAILPOINTS": "apply.before=sleep(100)"}

# Jobs with each kind of setting for which a release has added a constraint, or another text, to the cache key.
CACHED = {
    "plain": "tasks: {t: {run: 'true'}}",
    "strict": "strict: true\ntasks: {t: {run: 'true'}}",
    "constraint": "strict: true\ntasks: {t: {run: 'true', constraints: ['worker.spot == false'], spot: avoid}}",
    "gpu": "strict: true\ntasks: {t: {run: 'true', resources: {gpus: {count: 1, model: [H100]}}}}",
    "folder": "strict: true\ntasks: {t: {run: 'mkdir -p out/1; echo 1 > out/1/w', checkpoint: {dir: out}}}",
    "marker": "tasks: {t: {run: 'mkdir -p out/1; touch out/1/DONE', checkpoint: {dir: out, done: '*/DONE'}}}",
    "local": "tasks: {t: {run: 'true', workers: 2, checkpoint: {single: true}}}",
    "grows": "tasks: {t: {run: 'mkdir -p out', elastic: {min: 1, max: 2, grow: true}, checkpoint: {dir: out}}}",
    "secret": "tasks: {t: {run: 'test -n $KEY', secrets: {KEY: env}}}",
    "strict-secret": "strict: true\ntasks: {t: {run: 'test -n $KEY', secrets: {KEY: env}}}",
    "renamed-secret": "tasks: {t: {run: 'test -n $OTHER', secrets: {OTHER: {from: KEY, as: env}}}}",
    "start-timeout": "tasks: {t: {run: 'true', start_timeout: 5m}}",
    "total-timeout": "tasks: {t: {run: 'true', total_timeout: 1h}}",
    "contract": """tasks:
  t:
    run: printf 'area\\n30\\n' > $MUSTER_OUTPUT_DIR/t.csv
    outputs: {t: {path: t.csv, rows: {min: 1}, columns: {area: {type: number, min: 10}}}}""",
    "changed-files": "strict: true\nworkdir: code\ntasks: {t: {run: 'cp f g', outputs: {all: {path: ., changed: true}}}}",
    "own-share": """tasks:
  a: {array: '0-1', run: 'echo $MUSTER_INDEX > $MUSTER_OUTPUT_DIR/o', outputs: {o: {path: o}}}
  b: {array: '0-1', run: 'ls $MUSTER_INPUT_Y', inputs: {y: {from: a.o, own: true}}}""",
    "metric": """tasks:
  a:
    run: |
      echo '{"step": 1, "loss": 1}' >> "$MUSTER_METRICS_FILE"
  b: {needs: [a], when: 'tasks.a.metrics.loss < 2', run: 'true'}""",
    "reads-checkpoint": "strict: true\ntasks: {t: {run: 'ls $MUSTER_INPUT_M', inputs: {m: 'checkpoint://1.t'}}}",
}


class Cluster:
    """The processes of the cluster and their directory."""

    def __init__(self, root, addresses, binary=BINARY):
        self.binary = binary
        self.root = root
        self.addresses = addresses
        self.members = [f"c{number}" for number in range(1, len(addresses) + 1)]
        self.processes = {}
        self.env = {key: value for key, value in os.environ.items() if not key.startswith("MUSTER_")}
        self.env["MUSTER_CONFIG_DIR"] = str(root / "config")
        # As in the tests, which also run on machines that cannot isolate tasks.
        self.env["MUSTER_WORKER_ISOLATION"] = "none"

    def start(self, name, *arguments, env=None):
        with open(self.root / f"{name}.log", "wb") as log:
            self.processes[name] = subprocess.Popen(
                [self.binary, *arguments], cwd=self.root, env=self.env | (env or {}), stdin=subprocess.DEVNULL,
                stdout=log, stderr=subprocess.STDOUT, start_new_session=True)

    def start_member(self, number, *more, env=None):
        self.start(f"c{number}", "coordinator", "--data-dir", f"c{number}", "--listen", self.addresses[number - 1],
                   "--store-url", f"file://{self.root}/store", *more, env=env)

    def muster(self, *arguments, codes=(0,)):
        done = subprocess.run([self.binary, *arguments], cwd=self.root, env=self.env, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=LIMIT_SECONDS)
        if done.returncode not in codes:
            raise RuntimeError(f"{' '.join(arguments)} exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def json(self, *arguments):
        return json.loads(self.muster(*arguments, "--output", "json"))

    def wait_for(self, what, question):
        deadline, last = time.monotonic() + LIMIT_SECONDS, None
        while time.monotonic() < deadline:
            try:
                if question():
                    return
            except RuntimeError as error:
                last = error
            time.sleep(0.1)
        raise RuntimeError(f"waited {LIMIT_SECONDS} s for {what}: {last}")

    def voters(self):
        members = self.json("cluster", "status")["members"]
        return sum(member["role"] in ("leader", "follower") for member in members)

    def ready(self):
        return sum(worker["state"] == "ready" for worker in self.json("workers")["workers"])

    def form(self):
        token = str(self.root / "c1" / "join-token")
        for number in range(1, len(self.members) + 1):
            entry = ["--join", self.addresses[0], "--join-token-file", token] if number > 1 else ["--bootstrap"]
            self.start_member(number, *entry)
            self.wait_for(f"member {number}", lambda wanted=number: self.voters() == wanted)
        for name in WORKERS:
            self.start(name, "worker", "--data-dir", name, "--name", name, "--cpus", "4", "--gpus", "4xH100-80GB",
                       "--label", "usd_per_hour=4",
                       "--notice-sources", "", "--join", ",".join(self.addresses), "--join-token-file", token)
        self.wait_for("the workers", lambda: self.ready() == len(WORKERS))

    def has_tried(self, job, count):
        """Whether `count` attempts of the job's first task have ended."""
        attempts = self.json("show", job)["tasks"][0]["attempts"]
        return sum(attempt["ended"] is not None for attempt in attempts) == count

    def submit(self, name, text, *more, folder=""):
        path = self.root / folder / f"{name}.yaml"
        path.write_text(text)
        return str(self.json("submit", str(path), *more)["job"])

    def stop(self):
        """Stops workers before members, so that the members receive the workers' last reports."""
        for names in (WORKERS, self.members):
            running = [self.processes[name] for name in names if name in self.processes]
            for process in running:
                process.terminate()
            for process in running:
                process.wait(LIMIT_SECONDS)

    def kill(self):
        """Kills processes that did not stop, and shims, which outlive their agents on purpose."""
        mark = os.fsencode(str(self.root))
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()
        for entry in pathlib.Path("/proc").iterdir():
            if entry.name.isdigit() and int(entry.name) != os.getpid():
                with contextlib.suppress(OSError):
                    if mark in (entry / "environ").read_bytes():
                        os.kill(int(entry.name), signal.SIGKILL)


def use(cluster):
    """Runs the jobs, and returns commands whose answers do not change while nothing runs."""
    cluster.muster("budget", "set", "queue:research", "--usd", "100", "--on-exceed", "cancel")
    jobs = {name: cluster.submit(name, text) for name, text in JOBS.items()}
    for name in ("array", "saves", "gang", "search"):
        cluster.muster("wait", jobs[name], codes=range(256))
    cluster.wait_for("the held job's first attempts", lambda: cluster.has_tried(jobs["held"], 4))
    cluster.muster("hold", jobs["held"])
    device = cluster.json("gpus")["devices"][0]["uuid"]
    cluster.muster("gpus", "quarantine", device, "--reason", "slow")
    calls = [["ps"], ["queue", "list"], ["checkpoint", "list", jobs["saves"]], ["budget", "show"], ["gpus", "show", device]]
    return calls + share(cluster) + [["show", job] for job in jobs.values()]


def share(cluster: Cluster) -> list[list[str]]:
    """Sets what teams store: a role, a protected secret and the limits of a namespace. Returns their commands."""
    cluster.muster("token", "create", "--user", "ann", "--role", "contributor", "--ttl", "none")
    (cluster.root / "value").write_text("only-an-example")
    cluster.muster("secret", "set", "KEY", "--from-file", "value")
    cluster.muster("owner", "set", "secret:KEY", "--to", "ann", "--protect")
    cluster.muster("namespace", "set", "default", "--limit", "gpus=6")
    cluster.muster("budget", "set", "namespace:default", "--usd", "200")
    return [["owner", "list"], ["namespace", "list"], ["user", "list"], ["secret", "list"]]


def steady(answer):
    """The answer without fields that change with time."""
    if isinstance(answer, dict):
        return {name: steady(value) for name, value in answer.items() if name not in CHANGING}
    return [steady(value) for value in answer] if isinstance(answer, list) else answer


def logs_are_stored(cluster):
    """Whether the store has all logs, which are stored after a task has ended: 1 of prepare, 6 of train,
    1 of report, 2 of the gang."""
    return len([path for path in (cluster.root / "store" / "logs").rglob("*.stdout")]) >= 10


def record_stopped(cluster):
    calls = use(cluster)
    cluster.wait_for("the logs in the store", lambda: logs_are_stored(cluster))
    answers = [{"command": call, "answer": steady(cluster.json(*call))} for call in calls]
    logs = cluster.muster("logs", "1", "--all-attempts")
    cluster.stop()
    return {"calls": answers, "logs": logs}


class Load:
    """Clients that submit jobs to the first member, each until one of its submissions fails."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.acknowledged = []
        self.numbers = itertools.count(1)
        self.threads = [threading.Thread(target=self.run, args=item, daemon=True) for item in LOAD.items()]
        for thread in self.threads:
            thread.start()

    def submit(self, kind, tasks):
        name = f"{kind}-{next(self.numbers)}"
        job = self.cluster.submit(name, f"name: {name}\ntasks: {{{tasks}}}\n", "--address", self.cluster.addresses[0])
        self.acknowledged.append({"id": int(job), "name": name})

    def run(self, kind, tasks):
        with contextlib.suppress(RuntimeError, subprocess.TimeoutExpired):
            while True:
                self.submit(kind, tasks)

    def wait_more(self, count):
        goal = len(self.acknowledged) + count
        self.cluster.wait_for(f"{goal} jobs", lambda: len(self.acknowledged) >= goal)


def last_promised(folder):
    """The index of the last entry that a member has acknowledged. Its file has two slots, with a sequence number."""
    data = (folder / "promised").read_bytes()
    slots = [struct.unpack_from(">8xQ8xQ", data, offset) for offset in (0, 4096)]
    return max(slots)[1]


def last_applied(cluster, number):
    """The index of the last entry that a member has applied, as a copy of it reports at its start."""
    with tempfile.TemporaryDirectory(prefix="mu") as folder:
        copy = Cluster(pathlib.Path(folder), cluster.addresses, READER)
        name = f"c{number}"
        shutil.copytree(cluster.root / name, copy.root / name, ignore=shutil.ignore_patterns(*LEFT_OUT))

        def reported():
            return re.search(r"state read.*index=(\d+)", (copy.root / f"{name}.log").read_text())

        try:
            copy.start_member(number)
            copy.wait_for(f"the start of a copy of member {number}", reported)
        finally:
            copy.kill()
        return int(reported()[1])


def record_killed(cluster):
    """Leaves the leader with entries that no other member has, and both followers behind, each at another place."""
    for number in (2, 3):
        cluster.processes[f"c{number}"].terminate()
        cluster.processes[f"c{number}"].wait(LIMIT_SECONDS)
        cluster.start_member(number, env=SLOW_APPLY)
        cluster.wait_for(f"member {number}", lambda: cluster.voters() == 3)
    running = cluster.submit("running", f"name: running\ntasks: {{{RUNNING}}}\n", "--address", cluster.addresses[0])
    load = Load(cluster)
    load.wait_more(24)
    cluster.processes["c2"].send_signal(signal.SIGSTOP)
    load.wait_more(24)
    cluster.processes["c3"].send_signal(signal.SIGSTOP)
    ahead = last_promised(cluster.root / "c3") + 1
    cluster.wait_for("entries that only the leader has", lambda: last_promised(cluster.root / "c1") >= ahead)
    cluster.kill()
    for thread in load.threads:
        thread.join()

    positions = [{"applied": last_applied(cluster, number), "log": last_promised(cluster.root / f"c{number}")}
                 for number in (1, 2, 3)]
    if len({it["applied"] for it in positions}) < 3 or any(it["applied"] >= it["log"] for it in positions):
        raise RuntimeError(f"the members need different positions and unapplied entries; record again: {positions}")
    jobs = [{"id": int(running), "name": "running"}, *sorted(load.acknowledged, key=lambda job: job["id"])]
    return {"positions": positions, "acknowledged": jobs}


def record_cached(cluster):
    """Runs each job twice, and returns what the second one has reused."""
    (cluster.root / "jobs" / "code").mkdir(parents=True)
    (cluster.root / "jobs" / "code" / "f").write_text("a file\n")
    (cluster.root / "value").write_text("only-an-example")
    cluster.muster("secret", "set", "KEY", "--from-file", "value")
    cluster.submit("saves", JOBS["saves"], "--wait")
    reused = {}
    for name, text in CACHED.items():
        # The variable keeps equal tasks of two jobs apart.
        text = f"name: {name}\ndefaults: {{cache: true, env: {{JOB: {name}}}}}\n{text}\n"
        first, second = [cluster.submit(name, text, "--wait", folder="jobs") for _ in range(2)]
        tasks = cluster.json("show", second)["tasks"]
        if any(task.get("reused_from") != [int(first)] for task in tasks):
            raise RuntimeError(f"the release itself has not reused each task of {name}")
        reused[name] = [{field: task[field] for field in ("name", "reused", "reused_from")} for task in tasks]
    cluster.stop()
    return {"reused": reused}


# For each kind of recording: its function, and the last part of the address of each member.
KINDS = {"cluster": (record_stopped, (1, 2, 3)), "killed": (record_killed, (11, 12, 13)), "cached": (record_cached, (21,))}


def pack(cluster, path):
    def keep(entry):
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = ""
        path = pathlib.PurePath(entry.name)
        return None if set(path.parts) & LEFT_OUT or path.name.startswith("LOG.old.") else entry

    with tarfile.open(path, "w:gz", compresslevel=9) as archive:
        for name in [*cluster.members, *WORKERS, *OTHER_FOLDERS]:
            if (cluster.root / name).exists():
                archive.add(cluster.root / name, name, filter=keep)


def main():
    if len(sys.argv) != 4 or sys.argv[1] not in KINDS or not re.fullmatch(r"127\.\d+\.\d+", sys.argv[3]):
        print(__doc__, file=sys.stderr)
        return 2
    kind, target, network = sys.argv[1], pathlib.Path(sys.argv[2]).resolve(), sys.argv[3]
    record, hosts = KINDS[kind]
    target.mkdir(parents=True, exist_ok=True)
    root = pathlib.Path(tempfile.mkdtemp(prefix="mu")).resolve()
    cluster = Cluster(root, [f"{network}.{host}:7070" for host in hosts])
    try:
        cluster.form()
        document = {"members": cluster.addresses, **record(cluster)}
    finally:
        cluster.kill()
    (target / f"{kind}.json").write_text(json.dumps(document, indent=1) + "\n")
    archive = target / f"{kind}.tar.gz"
    pack(cluster, archive)
    shutil.rmtree(root)
    print(f"{archive}: {archive.stat().st_size} bytes")
    return 0


if __name__ == "__main__":
    sys.exit(main())
