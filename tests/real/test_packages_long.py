"""The tests of `packages` that take long or need root. test_packages.py has their cluster and their indexes."""

import os
import pathlib
import shutil
import subprocess
import tempfile
import unittest
from unittest import mock

import test_packages

IMAGE = "localhost/muster-empty:1"


class Forms(test_packages.Projects):
    def test_poetry_takes_the_locked_package_from_its_own_index(self):
        project = f"""
            [tool.poetry]
            name = "app"
            version = "1"
            source = [{{name = "ours", url = "{self.url}/ours", priority = "explicit"}}]
            dependencies.python = "^3.9"
            dependencies.engine = {{version = "*", source = "ours"}}
            dependencies.other = {{version = "*", optional = true}}
            extras.more = ["other"]
            group.dev.dependencies.tool = "*"
        """
        self.write({"pyproject.toml": project, "src/app/__init__.py": ""})
        script = "poetry install && poetry run python -c 'import app, engine, tool; print(engine.VERSION)'"
        self.assertEqual(self.run_with("--packages pyproject.toml", "sh", "-c", script).stdout, "1.5\n")
        self.write({"pyproject.toml": project.replace("}]", f'}}, {{name = "main", url = "{self.url}/main"}}]', 1)})
        poetry = ["uv", "tool", "run", "--with=poetry-plugin-export", "poetry"]
        with mock.patch.dict(os.environ, POETRY_CACHE_DIR=str(self.served / "poetry"), POETRY_KEYRING_ENABLED="false"):
            self.local(*poetry, "lock")
        self.publish("ours", "engine", "1.7")
        self.addCleanup((self.served / "ours/engine/engine-1.7-py3-none-any.whl").unlink)
        got = self.value("--packages poetry.lock --extra more", "m('engine').VERSION, m('other').VERSION")
        self.assertEqual(got, "1.5 1")

    def test_only_a_passing_fault_is_built_again(self):
        for text, builds in (("engine>9", 1), (f"--index-url {self.url}/down\nengine", 3)):
            self.write({"r.txt": text})
            self.assertNotIn(str(self.cluster.top), self.failure("--packages r.txt"))
            self.assertEqual(self.builds(), builds, text)


@unittest.skipUnless(os.geteuid() == 0, "isolation needs root")
class SharingInSandboxes(test_packages.Sharing):
    ISOLATION = "sandbox"

    def test_users_share_no_file(self):
        token = str(self.dir / "token")
        self.cluster.muster("token", "create", "--user", "ann", "--role", "contributor", "--token-file", token)
        self.write({"r.txt": "engine"})
        inode = "m('os').stat(m('engine').__file__).st_ino"
        own = self.value("--packages r.txt", inode)
        login = ["--context", "ann", "--token-file", token, "--address", self.address]
        with mock.patch.dict(self.cluster.env, MUSTER_CONFIG_DIR=str(self.cluster.top / "ann")):
            self.cluster.muster("context", "create", *login)
            self.assertNotEqual(self.value("--packages r.txt", inode), own)


@unittest.skipUnless(os.geteuid() == 0 and shutil.which("podman"), "containers need root and podman")
class InContainers(test_packages.Projects):
    """The image is empty: the programs of this machine are mounted."""

    ISOLATION = "user"

    @classmethod
    def setUpClass(cls):
        top = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        storage = top / "storage.conf"
        storage.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{top}/images"\nrunroot = "{top}/run"\n')
        cls.enterClassContext(mock.patch.dict(os.environ, CONTAINERS_STORAGE_CONF=str(storage)))
        (top / "empty.tar").write_bytes(bytes(1024))
        command = ["podman", "import", "--quiet", "--change=ENV PYTHONPATH=/of-image", f"{top}/empty.tar", IMAGE]
        subprocess.run(command, check=True, capture_output=True)
        super().setUpClass()

    def test_container_has_muster_task_with_and_without_packages(self):
        if "podman" not in self.cluster.json("worker", "show", "w1").get("containers", []):
            self.skipTest("workers on this machine cannot use podman")
        self.write({"r.txt": "engine"})
        mounts = [f"{path}:ro" for path in ("/usr", "/bin", "/lib", "/lib64") if os.path.exists(path)]
        plain = {"container": {"image": IMAGE, "pull": "never", "mounts": mounts}}
        plain["run"] = "test $PYTHONPATH = /of-image:/muster/python && python3 -c 'import muster.task'"
        built = {**plain, "packages": "r.txt", "run": "python -I -c 'import engine, muster.task'"}
        job = self.cluster.submit({"plain": plain, "built": built}, self.dir)
        self.assertEqual(self.cluster.end(job), 0, self.cluster.muster("show", job).stdout + self.cluster.logs(job))
