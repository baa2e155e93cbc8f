"""A gang of two containers of podman with torchrun. The image is empty: the programs of this machine are mounted."""

import os
import pathlib
import shutil
import subprocess
import tempfile
import unittest
import unittest.mock

from cluster import Json, until
from real_program import RealProgram

IMAGE = "localhost/muster-empty:1"


def podman(*arguments: str) -> str:
    command = ["podman", "--cgroup-manager=cgroupfs", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


class TorchrunInContainers(RealProgram):
    programs = ("torchrun", "podman")
    modules = ("torch",)
    project = "torchrun"
    options = ("--workers", "3", "--cpus", "2")

    def setUp(self) -> None:
        if os.geteuid() != 0:
            self.skipTest("only root can run containers of podman")
        top = pathlib.Path(tempfile.mkdtemp(prefix="mi"))
        self.addCleanup(shutil.rmtree, top, ignore_errors=True)
        storage = top / "storage.conf"
        storage.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{top}/images"\nrunroot = "{top}/run"\n')
        variables = unittest.mock.patch.dict(os.environ, CONTAINERS_STORAGE_CONF=str(storage))
        variables.start()
        self.addCleanup(variables.stop)
        (top / "empty.tar").write_bytes(bytes(1024))  # an archive without files is two blocks of zeros
        podman("import", "--quiet", str(top / "empty.tar"), IMAGE)
        super().setUp()
        if "podman" not in self.cluster.json("worker", "show", "w1").get("containers", []):
            self.skipTest("workers on this machine cannot use podman")

    def task(self, run: str) -> Json:
        """A gang that runs this command with the first python3 in PATH."""
        code = "import sys; print(sys.prefix, sys.base_prefix, sep='\\n')"
        prefixes = subprocess.check_output(["python3", "-c", code], text=True).splitlines()
        own = {prefix for prefix in prefixes if not prefix.startswith("/usr")}
        mounts = [f"{path}:ro" for path in ("/usr", "/bin", "/lib", "/lib64", *own) if os.path.exists(path)]
        return {
            "workers": 2,
            "container": {"image": IMAGE, "pull": "never", "mounts": mounts},
            # The image has no list of users, in which torch would look up the name.
            "env": {"PATH": f"{prefixes[0]}/bin:/usr/bin:/bin", "USER": "root", "GLOO_SOCKET_IFNAME": "lo"},
            "checkpoint": {"signal": "SIGTERM", "grace": "20s"},
            "run": run,
        }

    def test_torchrun_gang_in_containers_is_evicted_and_has_the_weights_of_processes(self) -> None:
        train = 'train.py --steps 1000 --single --checkpoints "$MUSTER_CHECKPOINT_DIR"'
        outside = self.outside(f"torchrun --standalone --nproc-per-node 2 {train}")
        self.assertEqual(outside.code, 0, outside.stderr)
        run = (
            "torchrun --nnodes $NNODES --node-rank $NODE_RANK --nproc-per-node 1 --master-addr $MASTER_ADDR "
            f'--master-port $MASTER_PORT {train} ${{MUSTER_RESUME_FROM:+--resume "$MUSTER_RESUME_FROM"}}'
        )
        job = self.cluster.submit({"train": self.task(run)}, self.workdir)
        self.cluster.printed(job, "step 50")
        self.assertEqual(len(podman("ps", "--quiet").split()), 2)
        second = self.evict(job, "notice", "--in", "60s")
        self.assertTrue(second["resumed_step"], self.cluster.logs(job))
        self.assertEqual(self.cluster.end(job), 0, self.cluster.logs(job))
        continued = self.cluster.logs(job, "--attempt", "2", "--stdout")
        self.assertNotIn("starts at step 0", continued)
        self.assertIn(outside.stdout.splitlines()[-1], continued)
        until("the end of all containers", lambda: not podman("ps", "--all", "--quiet"))


if __name__ == "__main__":
    unittest.main()
