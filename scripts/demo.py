"""The demo: runs a DAG on three members and two workers, and kills the leader meanwhile.

It starts the processes on the loopback interface, with TLS as between machines, and with the highest isolation of
tasks that the machine allows. It reads `--output json`, and waits for states, never for a fixed time. It ends every
process that it started, even after an error. It uses only the standard library. scripts/demo.sh runs it.

  MUSTER_BIN        the binary (default target/release/muster)
  MUSTER_DEMO_DIR   parent of the demo's directory (default: the system's temporary directory)
  MUSTER_DEMO_KEEP  1: after a success, the cluster runs on until Ctrl-C, and its data and logs are kept
"""

import contextlib
import hashlib
import json
import os
import pathlib
import secrets
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from urllib.parse import urlsplit

import demo_programs

REPOSITORY = pathlib.Path(__file__).resolve().parent.parent
JOB_FILE = REPOSITORY / "examples" / "digits" / "job.yaml"
BINARY = os.environ.get("MUSTER_BIN", str(REPOSITORY / "target" / "release" / "muster"))
MEMBERS, WORKERS = 3, 2
START_SECONDS = 60  # time limit for the start of the cluster, which takes about 2 s
JOB_SECONDS = 600  # time limit for the job, which takes under a minute on two cores
FAILOVER_SECONDS = 30  # time limit without a leader; an election takes about 2 s


class Failed(Exception):
    """An error of the demo, with its reason in one sentence."""


class Unreachable(Exception):
    """No coordinator answered (exit code 3), which is normal for a moment after the leader died."""


def info(text):
    print(text, flush=True)


class Cluster:
    """The processes of one demo, their directory, and the commands for them."""

    def __init__(self, root):
        self.root = root
        self.processes = {}
        self.logs = root / "logs"
        self.logs.mkdir(mode=0o700)
        self.results = root / "results"
        self.results.mkdir()
        self.binary = BINARY
        self.worker_env = {}
        self.addresses = free_addresses(MEMBERS)
        # The daemons would read the demo's own variables as configuration, so these are removed.
        self.env = {key: value for key, value in os.environ.items() if not key.startswith("MUSTER_")}
        self.env["MUSTER_CONFIG_DIR"] = str(root / "config")

    # --- processes

    def share_programs(self):
        """Lets the users of jobs reach their directories and programs. Only root can give jobs their own users."""
        if os.geteuid() != 0:
            return
        self.root.chmod(0o711)
        self.results.chmod(0o1733)
        top = self.root / "programs"
        programs = demo_programs.share(pathlib.Path(BINARY), top)
        self.binary = str(programs / "muster")
        # A sandbox has its own /tmp, and shows the directories of this setting. Only root can write to `top`.
        shown = f"{top},{self.results}"
        self.worker_env = {"PATH": f"{programs}:/usr/local/bin:/usr/bin:/bin", "MUSTER_ISOLATION_WRITABLE": shown}

    def start(self, name, *arguments, env=None):
        arguments += ("--tls-on-loopback",)
        with open(self.logs / f"{name}.log", "wb") as log:
            self.processes[name] = subprocess.Popen(
                [self.binary, *map(str, arguments)], cwd=self.root, env=self.env | (env or {}),
                stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, start_new_session=True,
            )

    def start_member(self, number):
        name = f"c{number}"
        entry = ("--bootstrap",) if number == 1 else self.join(self.addresses[:1])
        self.start(name, "coordinator", "--data-dir", self.root / name, "--listen", self.addresses[number - 1],
                   "--store-url", f"file://{self.root}/store", *entry)

    def start_worker(self, number):
        name = f"w{number}"
        self.start(name, "worker", "--data-dir", self.root / name, "--name", name,
                   "--gpus", "2xH100-80GB", "--notice-sources", "",
                   *self.join(self.addresses), env=self.worker_env)

    def join(self, addresses):
        return ("--join", ",".join(addresses), "--join-token-file", self.root / "c1" / "join-token")

    def check_alive(self, killed=()):
        for name, process in self.processes.items():
            if name not in killed and process.poll() is not None:
                raise Failed(f"{name} ended by itself with code {process.returncode}")

    def stop(self):
        """Ends all processes with SIGTERM, then with SIGKILL, and then the shims and tasks of dead agents."""
        for name in sorted(self.processes, reverse=True):  # workers before members
            if self.processes[name].poll() is None:
                self.processes[name].terminate()
        deadline = time.monotonic() + 5
        for process in self.processes.values():
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(max(0.0, deadline - time.monotonic()))
            if process.poll() is None:
                process.kill()
                process.wait()
        for pid in processes_of(self.root):
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)

    # --- commands

    def muster(self, *arguments):
        """Returns the output of one command. If the command fails, the demo fails with its error text."""
        done = subprocess.run([BINARY, *map(str, arguments)], cwd=self.root, env=self.env, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=JOB_SECONDS, check=False)
        if done.returncode == 3:
            raise Unreachable(done.stderr.strip())
        if done.returncode != 0:
            raise Failed(f"muster {' '.join(map(str, arguments))} ended with {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def json(self, *arguments):
        return json.loads(self.muster(*arguments, "--output", "json"))

    def wait_for(self, what, question, seconds=START_SECONDS, killed=()):
        """Repeats `question` until it returns a value. A short time without a coordinator is normal."""
        deadline, last = time.monotonic() + seconds, "the state was never reached"
        while time.monotonic() < deadline:
            self.check_alive(killed)
            try:
                answer = question()
                if answer:
                    return answer
            except (Unreachable, Failed) as error:
                last = str(error)
            time.sleep(0.1)
        raise Failed(f"waited {seconds} s for {what}; {last}")

    def members(self, count):
        """The status if `count` members vote and one of them leads, otherwise None."""
        status = self.json("cluster", "status")
        voters = [member for member in status["members"] if member["role"] in ("leader", "follower")]
        return status if status.get("leader") and len(voters) >= count else None

    def leader(self, status):
        """The leader as (process name, member id)."""
        member = next(member for member in status["members"] if member["id"] == status["leader"])
        address = member["address"].removeprefix("http://")
        return f"c{self.addresses.index(address) + 1}", member["id"]


def free_addresses(count):
    sockets = [socket.socket() for _ in range(count)]
    for each in sockets:
        each.bind(("127.0.0.1", 0))
    addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]
    for each in sockets:
        each.close()
    return addresses


def processes_of(root: pathlib.Path) -> Iterator[int]:
    """Processes with the demo's directory in their command line or environment."""
    mark = os.fsencode(str(root))
    for entry in pathlib.Path("/proc").iterdir():
        if entry.name.isdigit() and int(entry.name) != os.getpid():
            with contextlib.suppress(OSError):
                if mark in (entry / "cmdline").read_bytes() or mark in (entry / "environ").read_bytes():
                    yield int(entry.name)


# --- the document of `show`

def attempts(shown):
    """All attempts as [(task, index, attempt)]."""
    return [(task["name"], attempt.get("index"), attempt) for task in shown["tasks"] for attempt in task["attempts"]]


def progress_line(shown):
    """`prepare ✓  train ████····  5/12, 4 running  evaluate waiting  report waiting`"""
    return "   ".join(task_progress(task) for task in shown["tasks"])


def task_progress(task):
    counts = task["counts"]
    if task["state"] == "succeeded":
        return f"{task['name']} ✓"
    if counts["total"] == 1:
        return f"{task['name']} {task['state']}"
    done, total = counts["succeeded"], counts["total"]
    return f"{task['name']} {'█' * done}{'·' * (total - done)} {done}/{total}, {counts['running']} running"


def in_the_middle(shown):
    """Whether a third of the training is done while other parts of it run."""
    train = next(task["counts"] for task in shown["tasks"] if task["name"] == "train")
    return train["running"] > 0 and train["succeeded"] >= train["total"] // 3


# --- the steps of the demo

def play(cluster):
    info(f"demo: {MEMBERS} members and {WORKERS} workers on loopback with TLS, data and logs in {cluster.root}")
    for number in range(1, MEMBERS + 1):
        cluster.start_member(number)
        status = cluster.wait_for(f"member {number} to vote", lambda count=number: cluster.members(count))
    _, member = cluster.leader(status)
    info(f"demo: {MEMBERS} members vote, member {member} leads in term {status['term']}")
    cluster.share_programs()
    for number in range(1, WORKERS + 1):
        cluster.start_worker(number)
    cluster.wait_for("the workers to be ready", lambda: sum(
        worker["state"] == "ready" for worker in cluster.json("workers")["workers"]) == WORKERS)
    info(f"demo: {WORKERS} workers are ready, with 2 simulated GPUs each")
    show_protections(cluster)

    report = cluster.root / "report.html"
    started = time.monotonic()
    job = cluster.json("submit", JOB_FILE, "--param", f"report_path={cluster.results / report.name}")["job"]
    info(f"demo: submitted {JOB_FILE.relative_to(REPOSITORY)} as job {job}")
    info(f"demo: watch it at {dashboard(cluster, job, member)}")
    info("demo: the browser warns about the certificate, because the cluster has its own CA")

    killed = follow(cluster, job, started)
    try:
        cluster.muster("wait", job)
    except Failed as error:
        raise Failed(f"{error}\n{cluster.muster('logs', job, '--stderr', '--tail', 20)}") from None
    seconds = time.monotonic() - started
    if not killed:
        raise Failed("the job ended before the leader was killed, so there was no failover")

    shown = cluster.json("show", job)
    tried = attempts(shown)
    run = len({(task, index) for task, index, attempt in tried if attempt["state"] == "succeeded"})
    retried = sum(attempt["number"] > 1 for _, _, attempt in tried)
    lost = sum(attempt["state"] == "lost" for _, _, attempt in tried)
    if run != shown["counts"]["total"]:
        raise Failed(f"{run} of {shown['counts']['total']} tasks succeeded")
    (cluster.results / report.name).replace(report)
    if report.is_symlink() or "<svg" not in report.read_text():
        raise Failed(f"{report} is not the report")
    verified = cluster.json("audit", "verify")["members"]
    info(f"demo: the audit log is verified on {len(verified)} members")
    return report, f"tasks {run} run, {retried} retried, {lost} lost, leader killed once, time {seconds:.1f} s"


def dashboard(cluster: Cluster, job: int, avoided: int) -> str:
    """A link to the page of the job, on another member than `avoided`, which the demo kills."""
    members = cluster.json("cluster", "status")["members"]
    address = next(member["address"] for member in members if member["id"] != avoided)
    return urlsplit(cluster.json("dashboard", job)["url"])._replace(netloc=address).geturl()


def next_steps() -> str:
    """The commands with which a user goes on. They work in a new terminal and in any directory."""
    folder = shlex.quote(str(pathlib.Path(BINARY).resolve().parent))
    enter = f'cd {shlex.quote(str(REPOSITORY))} && export PATH={folder}:"$PATH"'
    return f"""
To go on, start a cluster of your own. It prints a link to its dashboard, and runs until Ctrl-C:

  {enter}
  muster dev

Then run jobs from a second terminal:

  {enter}
  muster run -- echo hello
  muster submit examples/array.json --wait
  muster ps

docs/src/guides/your-own-project.md is the next step, and `make test` runs the tests."""


def run_on(cluster: Cluster) -> None:
    """Waits for Ctrl-C or a signal, so that the user can look at the cluster."""
    info(f"demo: the cluster runs on until Ctrl-C; for commands: export MUSTER_CONFIG_DIR={cluster.root / 'config'}")
    with contextlib.suppress(KeyboardInterrupt, SystemExit):
        while True:
            signal.pause()


def show_protections(cluster):
    """Prints the isolation of tasks, and gives a secret to a task."""
    worker = cluster.json("workers")["workers"][0]
    level, reason = worker["task_isolation"], worker["task_isolation_reason"]
    info(f"demo: tasks have the isolation `{level}`" + (f", the highest here: {reason}" if reason else ""))
    value, file = secrets.token_hex(16), cluster.logs / "secret"
    file.write_text(value)
    cluster.muster("secret", "set", "DEMO_TOKEN", "--from-file", file)
    file.unlink()
    script = 'id -u; sha256sum <"$MUSTER_SECRETS_DIR/DEMO_TOKEN"'
    user, digest, _ = cluster.muster("run", "--secret", "DEMO_TOKEN", "--", "sh", "-c", script).split()
    if digest != hashlib.sha256(value.encode()).hexdigest():
        raise Failed("a task did not get the value of its secret")
    if level != "none" and int(user) == os.geteuid():
        raise Failed("an isolated task ran as the user of its worker")
    info(f"demo: a task with the user ID {user} read its secret, which the cluster stores encrypted")


def follow(cluster, job, started):
    """Prints the progress until the job ends, and kills the leader when a third of the training is done.

    Returns the names of the killed processes."""
    killed, last, lost_since = (), None, None
    while True:
        cluster.check_alive(killed)
        try:
            shown = cluster.json("show", job)
            lost_since = None
        except (Unreachable, Failed) as error:
            lost_since = lost_since or time.monotonic()
            if time.monotonic() - lost_since > FAILOVER_SECONDS:
                raise Failed(f"no answer for {FAILOVER_SECONDS} s: {error}") from None
            time.sleep(0.1)
            continue
        line = progress_line(shown)
        if line != last:
            info(f"{time.monotonic() - started:7.1f} s  {line}")
            last = line
        if shown["state"] not in ("pending", "running"):
            return killed
        if time.monotonic() - started > JOB_SECONDS:
            raise Failed(f"job {job} is still {shown['state']} after {JOB_SECONDS} s")
        if not killed and in_the_middle(shown):
            killed = kill_leader(cluster, started)
        time.sleep(0.2)


def kill_leader(cluster, started):
    status = cluster.wait_for("a leader", lambda: cluster.members(1))
    name, member = cluster.leader(status)
    process = cluster.processes[name]
    info(f"{time.monotonic() - started:7.1f} s  SIGKILL to the leader during the training: member {member}, pid {process.pid}")
    process.send_signal(signal.SIGKILL)
    process.wait()
    at = time.monotonic()

    def successor():
        status = cluster.json("cluster", "status")
        return status if status.get("leader") not in (None, member) else None

    status = cluster.wait_for("a new leader", successor, FAILOVER_SECONDS, killed=(name,))
    info(f"{time.monotonic() - started:7.1f} s  member {status['leader']} leads in term {status['term']}, "
        f"{time.monotonic() - at:.1f} s later")
    return (name,)


def main():
    if not os.access(BINARY, os.X_OK):
        print(f"error: {BINARY} does not exist\nhint: make build", file=sys.stderr)
        return 1
    parent = os.environ.get("MUSTER_DEMO_DIR")
    if parent:
        os.makedirs(parent, exist_ok=True)
    # The path is short because it contains the workers' sockets, whose paths are limited to 108 bytes.
    root = pathlib.Path(tempfile.mkdtemp(prefix="muster-demo-", dir=parent)).resolve()
    cluster, keeps = Cluster(root), os.environ.get("MUSTER_DEMO_KEEP") == "1"
    for each in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(each, lambda *_: sys.exit(1))
    try:
        report, line = play(cluster)
        info(f"demo: the report is {report}")
        info(line)
        if keeps:
            run_on(cluster)
    except KeyboardInterrupt:
        print("demo: interrupted", file=sys.stderr)
        return 130
    except Exception as error:  # noqa: BLE001  the logs help with every kind of error
        for log in sorted(cluster.logs.glob("*.log")):
            tail = log.read_text(errors="replace").splitlines()[-25:]
            print(f"--- {log}", *tail, sep="\n", file=sys.stderr)
        text = str(error) if isinstance(error, (Failed, Unreachable)) else f"{type(error).__name__}: {error}"
        print(f"error: the demo failed: {text}\nhint: data and logs are kept in {root}", file=sys.stderr)
        return 1
    finally:
        cluster.stop()
    if not keeps:
        for entry in root.iterdir():
            if entry != report:
                shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
    info(next_steps())
    return 0


if __name__ == "__main__":
    sys.exit(main())
