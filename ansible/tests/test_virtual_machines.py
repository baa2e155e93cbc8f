"""Packages on virtual machines with cgroup v2: an upgrade under running tasks, a day that passes, and the removal.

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
# Runs until the test sends a signal to `sleep`.
LONG = "name: long\ntasks:\n  a: {array: 0-1, run: 'echo started; sleep 86399 || echo finished'}\n"


class VirtualMachines(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        if reason := virtual_hosts.missing():
            raise unittest.SkipTest(reason)
        cls.hosts = virtual_hosts.virtual_hosts()
        cls.addClassCleanup(cls.hosts.stop)
        cls.hosts.start("v1")
        cls.operator = Operator(cls.hosts, Path(os.environ["MUSTER_BIN"]))
        cls.old = os.environ.get("MUSTER_OLD_PACKAGE") or cls.package("0.2.0~a")
        cls.new = cls.package("0.2.0+z")

    @classmethod
    def package(cls, version):
        out = cls.operator.dir / version
        build = [REPOSITORY / "packaging/build.sh", "--fast", "--program", cls.operator.program, "--out", out]
        subprocess.run(build, env=os.environ | {"MUSTER_PACKAGE_VERSION": version}, stdout=subprocess.DEVNULL, check=True)
        (package,) = out.glob("muster_*.deb")
        return package

    def play(self, name, package, workers, *arguments, **settings):
        # Certificates have their default life, and an emulated machine answers slowly.
        settings |= {"ansible_timeout": 120}
        settings |= {"muster_binary": "", "muster_package": str(package), "muster_coordinator_options": {}}
        self.operator.inventory(["v1"], workers, **settings)
        played = self.operator.play(name, *arguments)
        self.assertEqual(played.code, 0, played.output[-6000:])

    def shell(self, command, **options):
        done = self.hosts["v1"].ssh(command, **options)
        self.assertEqual(done.returncode, 0, f"{command}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def until(self, what, question):
        deadline = time.monotonic() + 180
        while not question():
            self.assertLess(time.monotonic(), deadline, f"waited 180 s until {what}")
            time.sleep(0.5)

    def sleepers(self):
        return self.hosts["v1"].ssh("pgrep --full --exact 'sleep 86399'").stdout.split()

    def ready(self):
        answer = self.hosts["v1"].ssh("muster workers --output json")
        workers = json.loads(answer.stdout)["workers"] if answer.returncode == 0 else []
        return {worker["name"] for worker in workers if worker["state"] == "ready"}

    def test_12_package_is_installed_with_cgroup_v2(self):
        self.assertEqual(self.shell("stat --file-system --format %T /sys/fs/cgroup"), "cgroup2fs")
        self.play("site", self.old, ["v1"])
        self.assertEqual(self.shell("muster run -- echo hello"), "hello")

    def test_70_upgrade_keeps_running_tasks(self):
        job = self.shell("cat > /root/long.yaml; muster submit /root/long.yaml", input=LONG)
        self.until("both tasks run", lambda: len(self.sleepers()) == 2)
        tasks = self.sleepers()
        self.assertIn("/muster-tasks-", self.shell(f"cat /proc/{tasks[0]}/cgroup"))
        agent = "systemctl show --value --property MainPID muster-worker"
        before = self.shell(agent)
        self.play("upgrade", self.new, ["v1"])
        self.assertEqual(self.shell("dpkg-query --show --showformat '${Version}' muster"), "0.2.0+z")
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
        # All certificates have expired by then. The control machine stays behind.
        for host in self.hosts.all.values():
            self.assertEqual(host.ssh(f"date --set @{int(time.time()) + DAY}").returncode, 0)
        self.until("the first worker is ready", lambda: self.ready() == {"v1"})
        self.play("add_workers", self.new, ["v1", "v2"], "--limit", "v2", muster_clock_difference=DAY + 60)
        self.assertEqual(self.ready(), {"v1", "v2"})

    def test_73_removal_stops_the_daemons_and_keeps_the_state(self):
        self.shell("apt-get remove --yes muster")
        states = self.hosts["v1"].ssh("systemctl is-active muster-coordinator muster-worker").stdout.split()
        self.assertEqual(states, ["inactive", "inactive"])
        self.shell("test -e /var/lib/muster/coordinator/member.toml && test ! -e /usr/bin/muster")


if __name__ == "__main__":
    unittest.main(verbosity=2)
