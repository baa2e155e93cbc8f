"""Packages on virtual machines with cgroup v2: containers, an upgrade under tasks, a day that passes, and the removal.

The tests run in the order of their names and build on each other. MUSTER_OLD_PACKAGE names the .deb to begin with, for
example that of the previous commit. By default it is the same program with a lower version.
"""

from __future__ import annotations

import json
import os
import subprocess
import time
import unittest
from pathlib import Path

import virtual_hosts
from playbooks import Operator

REPOSITORY = Path(__file__).resolve().parents[2]
DAY = 25 * 3600
# Seconds that one step can take on an emulated machine.
SLOW = 600
# Runs until the test sends a signal to `sleep`.
LONG = "name: long\ntasks:\n  a: {array: 0-1, run: 'echo started; sleep 86399 || echo finished'}\n"
IMAGES = {"podman": "localhost/shell:1", "docker": "localhost/shell:1", "apptainer": "/opt/shell.sif"}
BUILD = """
set -e
mkdir -p /root/image/bin /root/image/etc /root/image/tmp
cp /bin/busybox /root/image/bin
chroot /root/image /bin/busybox --install -s /bin
for engine in podman docker; do tar -C /root/image -c . | $engine import - localhost/shell:1; done
if command -v apptainer; then apptainer build /opt/shell.sif /root/image; fi
"""
SAVES = """
if [ -n "${MUSTER_RESUME_FROM:-}" ]; then exec cat "$MUSTER_RESUME_FROM/state"; fi
cd "$MUSTER_CHECKPOINT_DIR" && mkdir 1 && echo resumed > 1/state
trap 'muster checkpoint commit "$PWD/1" --step 1; exit 85' TERM
/bin/sleep 86399 & wait
"""
STUBBORN = "trap '' TERM; /bin/sleep 86399"


class VirtualMachines(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        if reason := virtual_hosts.missing():
            raise unittest.SkipTest(reason)
        cls.hosts = virtual_hosts.virtual_hosts()
        cls.addClassCleanup(cls.hosts.stop)
        cls.hosts.start("v1")
        cls.operator = Operator(cls.hosts, Path(os.environ["MUSTER_BIN"]))
        cls.old = os.environ.get("MUSTER_OLD_PACKAGE") or cls.package("0.7.0~a")
        cls.new = cls.package("0.7.0+z")

    @classmethod
    def package(cls, version):
        out = cls.operator.dir / version
        build = [REPOSITORY / "packaging/build.sh", "--fast", "--program", cls.operator.program, "--out", out]
        subprocess.run(build, env=os.environ | {"MUSTER_PACKAGE_VERSION": version}, stdout=subprocess.DEVNULL, check=True)
        (package,) = out.glob("muster_*.deb")
        return package

    def play(self, name, package, workers, *arguments, **settings):
        # Certificates have their default life, and an emulated machine answers slowly.
        settings = {"ansible_timeout": 120, "muster_clock_difference": SLOW, "muster_worker_timeout": SLOW} | settings
        settings |= {"muster_binary": "", "muster_package": str(package), "muster_coordinator_options": {}}
        self.operator.inventory(["v1"], workers, **settings)
        played = self.operator.play(name, *arguments)
        self.assertEqual(played.code, 0, played.output[-6000:])

    def shell(self, command, **options):
        done = self.hosts["v1"].ssh(command, **options)
        self.assertEqual(done.returncode, 0, f"{command}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def until(self, what, question):
        deadline = time.monotonic() + SLOW
        while not question():
            self.assertLess(time.monotonic(), deadline, f"waited {SLOW} s until {what}")
            time.sleep(0.5)

    def sleepers(self):
        return self.hosts["v1"].ssh("pgrep --full --exact '(/bin/)?sleep 86399'").stdout.split()

    def ready(self):
        answer = self.hosts["v1"].ssh("muster workers --output json")
        workers = json.loads(answer.stdout)["workers"] if answer.returncode == 0 else []
        return {worker["name"] for worker in workers if worker["state"] == "ready"}

    def runtimes(self):
        has_apptainer = (self.hosts.base / "opt/apptainer").exists()
        for runtime in IMAGES:
            if runtime == "apptainer" and not has_apptainer:
                print("  apptainer is skipped, because micromamba is not installed", flush=True)
                continue
            print(f"  {runtime}", flush=True)
            yield runtime

    def contained(self, runtime, script, **fields):
        task = {"container": {"image": IMAGES[runtime], "runtime": runtime}, "run": script}
        task |= {"resources": {"memory": "128MiB"}, "retry": {"attempts": 1}} | fields
        job = json.dumps({"tasks": {"t": task}})
        return self.shell("cat > /root/job.json; muster submit /root/job.json", input=job)

    def ended(self, job, *causes):
        """Waits for a job whose attempts end with these kinds of causes, and returns its output."""
        shown = self.shell(f"muster wait {job} --timeout 5m >&2; muster show {job} --output json")
        attempts = sorted(json.loads(shown)["tasks"][0]["attempts"], key=lambda attempt: attempt["number"])
        self.assertEqual(tuple(attempt.get("cause_kind") for attempt in attempts), causes, shown)
        return self.shell(f"muster logs {job}")

    def assert_no_container(self):
        listing = "docker ps --all --quiet; podman ps --all --quiet; pgrep 'muster-init|squashfuse'; true"
        self.until("no container is left", lambda: not self.sleepers() and not self.shell(listing))

    def test_12_package_is_installed_with_cgroup_v2(self):
        self.assertEqual(self.shell("stat --file-system --format %T /sys/fs/cgroup"), "cgroup2fs")
        self.play("site", self.old, ["v1"])
        self.assertEqual(self.shell("muster run -- echo hello"), "hello")

    def test_20_container_has_a_user_locked_memory_and_a_disk(self):
        self.assertEqual(self.shell("docker info --format '{{.CgroupDriver}}'"), "systemd")
        self.shell(BUILD)
        # Each file is larger than the memory of the task.
        writes = "for d in /tmp $HOME; do dd if=/dev/zero of=$d/.large bs=1M count=150 2>/dev/null; done"
        for runtime in self.runtimes():
            job = self.contained(runtime, f"set -e; [ $(id -u) != 0 ]; {writes}; ulimit -l")
            self.assertIn("unlimited", self.ended(job, "success"))

    def test_21_container_has_a_memory_limit(self):
        for runtime in self.runtimes():
            self.ended(self.contained(runtime, "dd if=/dev/zero of=/dev/null bs=200M count=1"), "oom")
            self.assert_no_container()

    def test_22_container_saves_and_resumes(self):
        for runtime in self.runtimes():
            job = self.contained(runtime, SAVES, checkpoint={"grace": "2m"})
            self.until("the task runs", self.sleepers)
            self.shell(f"muster requeue {job}")
            self.assertIn("resumed", self.ended(job, "evicted", "success"))

    def test_23_container_is_gone_after_a_cancel(self):
        for runtime in self.runtimes():
            job = self.contained(runtime, STUBBORN, checkpoint={"grace": "1s"})
            self.until("the task runs", self.sleepers)
            self.assertIn("/muster-tasks-", self.shell(f"cat /proc/{self.sleepers()[0]}/cgroup"))
            self.shell(f"muster cancel {job}")
            self.assert_no_container()

    def test_24_container_ends_with_its_lease_without_the_agent(self):
        jobs = [self.contained(runtime, STUBBORN, lease="30s") for runtime in self.runtimes()]
        self.until("the tasks run", lambda: len(self.sleepers()) == len(jobs))
        self.shell("systemctl stop muster-worker")
        self.until("the leases end", lambda: not self.sleepers())
        self.shell(f"muster cancel {' '.join(jobs)}; systemctl start muster-worker")
        self.assert_no_container()

    def test_70_upgrade_keeps_running_tasks(self):
        job = self.shell("cat > /root/long.yaml; muster submit /root/long.yaml", input=LONG)
        self.until("both tasks run", lambda: len(self.sleepers()) == 2)
        tasks = self.sleepers()
        self.assertIn("/muster-tasks-", self.shell(f"cat /proc/{tasks[0]}/cgroup"))
        agent = "systemctl show --value --property MainPID muster-worker"
        before = self.shell(agent)
        self.play("upgrade", self.new, ["v1"])
        self.assertEqual(self.shell("dpkg-query --show --showformat '${Version}' muster"), "0.7.0+z")
        self.assertNotIn(self.shell(agent), (before, "0"))
        self.assertEqual(self.sleepers(), tasks)
        self.shell(f"kill {' '.join(tasks)}; muster wait {job} --timeout 2m")
        self.assertEqual(self.shell(f"muster logs {job}").count("finished"), 2)
        (task,) = json.loads(self.shell(f"muster show {job} --output json"))["tasks"]
        self.assertEqual([attempt["number"] for attempt in task["attempts"]], [1, 1])

    def test_71_memory_limit_is_enforced(self):
        done = self.hosts["v1"].ssh("muster run --memory 64MiB --attempts 1 -- python3 -c 'b\"x\" * 2**29'")
        self.assertEqual(done.returncode, 125, done.stderr)
        self.assertIn("ran out of memory", done.stderr)

    def test_72_worker_is_added_a_day_later(self):
        self.hosts.start("v2")
        # This worker runs no task, so the marker of the store takes the place of a shared directory.
        marker = "/srv/muster/store/.muster-store"
        self.hosts["v2"].ssh(f"mkdir -p /srv/muster/store; cat > {marker}", input=self.shell(f"cat {marker}"))
        # All certificates have expired by then. The control machine stays behind. With an absolute time, the
        # clocks would differ by the delays of SSH.
        for host in self.hosts.all.values():
            self.assertEqual(host.ssh(f"date --set '+{DAY} seconds'").returncode, 0)
        self.until("the first worker is ready", lambda: self.ready() == {"v1"})
        self.play("add_workers", self.new, ["v1", "v2"], "--limit", "v2", muster_clock_difference=DAY + SLOW)
        self.assertEqual(self.ready(), {"v1", "v2"})

    def test_73_removal_stops_the_daemons_and_keeps_the_state(self):
        # The new day has started the timers of apt.
        self.shell(f"apt-get -o DPkg::Lock::Timeout={SLOW} remove --yes muster")
        states = self.hosts["v1"].ssh("systemctl is-active muster-coordinator muster-worker").stdout.split()
        self.assertEqual(states, ["inactive", "inactive"])
        self.shell("test -e /var/lib/muster/coordinator/member.toml && test ! -e /usr/bin/muster")


if __name__ == "__main__":
    unittest.main(verbosity=2)
