"""Small projects in the usual forms, with `packages`. Their indexes and their conda channel are local.

MUSTER_TEST_UV is the directory of uv, and MUSTER_TEST_WHEELS one with the wheels of requirements-packages.txt.
"""

import functools
import hashlib
import http.server
import io
import json
import os
import pathlib
import re
import shutil
import subprocess
import tarfile
import tempfile
import threading
import unittest
import zipfile
from unittest import mock

from cluster import BINARY, Cluster, until

UV = pathlib.Path(os.environ.get("MUSTER_TEST_UV", "/nonexistent"), "uv")
MICROMAMBA = shutil.which("micromamba")
SETUPTOOLS = '[build-system]\nrequires = ["setuptools", "setuptools-scm"]\nbuild-backend = "setuptools.build_meta"\n'
EXTENSION = """#include <Python.h>
static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, "fast", "VALUE"};
PyMODINIT_FUNC PyInit_fast(void) { return PyModule_Create(&module); }
"""


class Handler(http.server.SimpleHTTPRequestHandler):
    """Lets clients keep wheels, as indexes do. The index `down` always fails."""

    def do_GET(self):
        self.server.requests.append(self.path)
        if self.path.startswith("/down/"):
            self.send_error(503)
        else:
            super().do_GET()

    def end_headers(self):
        self.send_header("Cache-Control", "max-age=600")
        super().end_headers()

    def log_message(self, *_):
        pass


class Projects(unittest.TestCase):
    ISOLATION = "none"

    @classmethod
    def setUpClass(cls):
        if not UV.exists():
            raise unittest.SkipTest("MUSTER_TEST_UV names no directory with uv; scripts/suites/test-real.sh sets it")
        cls.served = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Handler, directory=cls.served))
        cls.requests = server.requests = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cls.addClassCleanup(server.server_close)
        cls.addClassCleanup(server.shutdown)
        cls.url = f"http://127.0.0.1:{server.server_port}"
        for wheel in pathlib.Path(os.environ["MUSTER_TEST_WHEELS"]).glob("*.whl"):
            folder = cls.served / "main" / re.sub("[_.]", "-", wheel.name.split("-")[0]).lower()
            folder.mkdir(parents=True, exist_ok=True)
            (folder / wheel.name).symlink_to(wheel.resolve())
        for place in ("main/engine/1", "main/engine/2", "main/tool/1", "main/other/1", "ours/engine/1.5"):
            cls.publish(*place.split("/"))
        programs = cls.served / "bin"
        programs.mkdir()
        for program in filter(None, (UV, MICROMAMBA)):
            (programs / pathlib.Path(program).name).symlink_to(program)
        variables = {name: value for name, value in os.environ.items() if not re.match("UV_|PIP_|PYTHON", name)}
        variables.update(PATH=f"/usr/bin:/bin:{programs}", UV_DEFAULT_INDEX=f"{cls.url}/main", UV_HTTP_RETRIES="0")
        cls.enterClassContext(mock.patch.dict(os.environ, variables, clear=True))
        os.environ["UV_CACHE_DIR"] = str(cls.served / "laptop")
        cls.cluster = Cluster("--workers", "0")
        cls.addClassCleanup(cls.cluster.stop)
        cls.add_worker()

    @classmethod
    def add_worker(cls):
        top = cls.cluster.top
        # Isolated tasks must reach the worker's directory.
        top.chmod(0o711)
        cls.cluster.muster("token", "create", "--role", "worker", "--token-file", f"{top}/token")
        cls.address = re.findall(r"address:\s+(\S+)", cls.cluster.log.read_text())[0]
        command = [BINARY, "worker", "--name", "w1", "--data-dir", f"{top}/w1", "--join", cls.address]
        command += ["--join-token-file", f"{top}/token", "--notice-sources", "", "--isolation", cls.ISOLATION]
        worker = subprocess.Popen(command, env=cls.cluster.env, stderr=subprocess.DEVNULL)
        cls.addClassCleanup(worker.wait)
        cls.addClassCleanup(worker.kill)
        until("the worker", lambda: re.search(" w1 +ready", cls.cluster.muster("workers").stdout))

    @classmethod
    def publish(cls, index, name, version):
        file = cls.served / index / name / f"{name}-{version}-py3-none-any.whl"
        file.parent.mkdir(parents=True, exist_ok=True)
        info = f"{name}-{version}.dist-info"
        with zipfile.ZipFile(file, "w") as wheel:
            wheel.writestr(f"{name}.py", f"VERSION = {version!r}\n")
            wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
            wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
            wheel.writestr(f"{info}/RECORD", "")

    def setUp(self):
        self.dir = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, files):
        for name, text in files.items():
            (self.dir / name).parent.mkdir(parents=True, exist_ok=True)
            (self.dir / name).write_text(text)

    def local(self, *command):
        subprocess.run(command, cwd=self.dir, check=True, capture_output=True)

    def commit(self, tag):
        self.local("git", "init", "--quiet")
        self.local("git", "add", ".")
        self.local("git", "-c", "user.name=a", "-c", "user.email=a@b", "commit", "--allow-empty", "-m", tag)
        self.local("git", "tag", tag)

    def run_with(self, options, *command, codes=(0,)):
        return self.cluster.muster("run", "--workdir", str(self.dir), *options.split(), "--", *command, codes=codes)

    def value(self, options, expression):
        """What a task prints for an expression, in which `m` imports a module."""
        code = f"from importlib import import_module as m; print({expression})"
        return self.run_with(options, "python3", "-c", code).stdout.strip()

    def failure(self, options, *command):
        done = self.run_with(options, *(command or ["true"]), codes=None)
        self.assertNotEqual(done.returncode, 0, done.stdout)
        return done.stderr

    def builds(self):
        return self.cluster.muster("logs", "last", "--build").stdout.count(" on w1")


class Forms(Projects):
    def test_uv_installs_extras_and_groups_and_never_ignores_others(self):
        self.write({"pyproject.toml": """
            project.name = "app"
            project.version = "1"
            project.dependencies = ["engine"]
            project.optional-dependencies = {cpu = ["engine==2"], gpu = ["engine==1"]}
            dependency-groups.train = ["tool"]
            tool.uv.conflicts = [[{extra = "cpu"}, {extra = "gpu"}]]
        """, "train.py": "import engine; print(engine.VERSION)"})
        self.local("uv", "lock")
        both = "m('engine').VERSION, m('tool').VERSION"
        for file in ("uv.lock", "pyproject.toml"):
            self.assertEqual(self.value(f"--packages {file} --extra GPU --group train", both), "1 1")
        self.assertIn("its extras are cpu, gpu", self.failure("--packages uv.lock --extra tpu"))
        self.assertEqual(self.run_with("--packages uv.lock", "uv", "run", "--extra=gpu", "train.py").stdout, "1\n")
        options = "--packages uv.lock --extra gpu"
        for call in ("uv run --extra cpu", "uv -q run --all-extras", "uv run --group train", f"{UV} run --extra cpu"):
            said = self.failure(options, "sh", "-c", f"{call} train.py")
            self.assertIn("hint: write `packages: {file: uv.lock, ", said)
        script = "uv sync --extra gpu && . .venv/bin/activate && uv run train.py --extra cpu"
        self.assertEqual(self.run_with(options, "sh", "-c", script).stdout, "1\n")
        self.assertIn("`--group NAME`", self.failure(options, "python", "-c", "import tool"))
        self.write({"pyproject.toml": (self.dir / "pyproject.toml").read_text().replace('"tool"', '"tool", "other"')})
        self.assertIn("run `uv lock`", self.failure("--packages uv.lock --group train"))

    def test_code_has_the_files_that_its_build_reads(self):
        script = "# /// script\n# dependencies = ['engine']\n# ///\nimport engine; print(engine.VERSION)"
        self.write({"s.py": script, "deps/r.txt": "-c ../c.txt\nengine", "c.txt": "engine==1"})
        self.local("uv", "lock", "--script", "s.py", "--upgrade-package", "engine==1")
        for file in ("s.py", "deps/r.txt"):
            task = {"run": "python s.py", "code": ["s.py"], "packages": file}
            self.write({"job.json": json.dumps({"workdir": ".", "tasks": {"a": task}})})
            self.cluster.muster("submit", "--wait", str(self.dir / "job.json"))
            self.assertEqual(self.cluster.muster("logs", "last").stdout.split()[-1], "1", file)

    def test_own_installs_use_the_index_of_the_worker_unless_they_name_one(self):
        self.write({"r.txt": "tool", "ours.txt": f"-i {self.url}/ours\nengine"})
        show = "python -c 'import engine; print(engine.VERSION)'"
        script = f"""set -e; export HOME=$PWD; uv run --with engine {show}
            pip config debug | grep -q "index-url: {self.url}/main"
            uv venv; . .venv/bin/activate; uv pip install -r ours.txt; {show}"""
        self.assertEqual(self.run_with("--packages r.txt", "sh", "-c", script).stdout.split(), ["2", "1.5"])

    def test_pip_file_names_what_another_index_hides(self):
        self.write({"r.txt": f"--extra-index-url {self.url}/ours\nengine\n"})
        for _ in ("built", "cached"):
            said = self.run_with("--packages r.txt", "true").stderr
            self.assertRegex(said, "engine==1.5 where pip installs engine==2; .*UV_INDEX_STRATEGY")
        as_pip = "--packages r.txt --env UV_INDEX_STRATEGY=unsafe-best-match"
        self.assertEqual(self.value(as_pip, "m('engine').VERSION"), "2")
        self.write({"r.txt": f"--extra-index-url {self.url}/ours\nengine==2\n"})
        self.assertIn("UV_INDEX_STRATEGY", self.failure("--packages r.txt"))

    def test_pip_file_has_an_editable_repository(self):
        self.write({"setup.py": "from setuptools import setup\nsetup(name='lib', py_modules=['lib'])"})
        self.write({"lib.py": "V = 1"})
        self.commit("v1")
        self.write({"lib.py": "V = 2"})
        self.commit("v2")
        repository = self.dir
        self.setUp()
        self.write({"r.txt": "-r more.txt", "more.txt": f"-e git+file://{repository}@v1#egg=lib"})
        self.assertEqual(self.value("--packages r.txt", "m('lib').V"), "1")

    def test_setup_py_reads_its_requirements_from_any_file(self):
        setup = "setup(name='app', py_modules=[], install_requires=[open('conf/' + 'deps').read()])"
        self.write({"setup.py": f"from setuptools import setup\n{setup}", "r.txt": "-e ."})
        for version, builds in (("1", 1), ("2", 1), ("1", 0)):
            self.write({"conf/deps": f"engine=={version}", "train.py": str(builds)})
            self.assertEqual(self.value("--packages r.txt", "m('engine').VERSION"), version)
            self.assertEqual(self.builds(), builds)

    def test_src_layout_has_its_version_from_git(self):
        scm = '[tool.setuptools_scm]\nversion_file = "src/app/_version.py"\n'
        self.write({"pyproject.toml": f'[project]\nname = "app"\ndynamic = ["version"]\n{SETUPTOOLS}{scm}'})
        for tag, code, builds in (("v1.0", 1, 1), (None, 2, 0), ("v2.0", 3, 1)):
            self.write({"src/app/__init__.py": f"from ._version import version\nCODE = {code}"})
            if tag:
                self.commit(tag)
            got = self.value("--packages pyproject.toml", "m('app').version, m('app').CODE")
            self.assertEqual((got, self.builds()), (f"{(tag or 'v1.0')[1:]} {code}", builds))

    @unittest.skipUnless(list(pathlib.Path("/usr/include").glob("python3*/Python.h")), "python3-dev is missing")
    def test_extension_is_compiled_beside_its_package(self):
        setup = "setup(name='app', packages=['app'], ext_modules=[Extension('app.fast', ['fast.c'])])"
        self.write({"setup.py": f"from setuptools import *\n{setup}", "app/__init__.py": "", "r.txt": "-e ."})
        self.write({"fast.c": EXTENSION})
        self.assertEqual(self.value("--packages r.txt", "m('app.fast').__doc__"), "VALUE")
        self.write({"fast.c": EXTENSION.replace('"VALUE"', "missing")})
        self.assertRegex(self.failure("--packages r.txt"), "r.txt: app: fast.c:2:[0-9]+: error: .missing. undeclared")
        self.assertEqual(self.builds(), 1)

    def test_other_tools_are_named_and_their_indexes_never_replaced(self):
        self.write({"pyproject.toml": 'project = {name = "app", version = "1"}', "pdm.lock": ""})
        said = self.run_with("--packages pyproject.toml", "true").stderr
        self.assertEqual(len(re.findall("warning: .*`pdm export", said)), 1, said)
        self.write({"pyproject.toml": 'project = {name = "app", version = "1"}\ntool.pdm.source = [{url = "a"}]'})
        self.assertIn("public index", self.failure("--packages pyproject.toml"))

    @unittest.skipUnless(MICROMAMBA, "micromamba is missing")
    def test_conda_file_in_utf_16_sets_its_variables(self):
        record = {"name": "data", "version": "1", "build": "a_0", "build_number": 0, "depends": [], "noarch": "generic"}
        script = "etc/conda/activate.d/data.sh"
        files = {"info/index.json": json.dumps(record), "info/files": script, script: "export DATA=$CONDA_PREFIX/data"}
        for subdir in ("noarch", f"linux-{os.uname().machine.replace('x86_', '')}"):
            (self.served / "conda" / subdir).mkdir(parents=True)
            (self.served / "conda" / subdir / "repodata.json").write_text("{}")
        archive = self.served / "conda/noarch/data-1-a_0.tar.bz2"
        with tarfile.open(archive, "w:bz2") as tar:
            for name, text in files.items():
                member = tarfile.TarInfo(name)
                member.size = len(text)
                tar.addfile(member, io.BytesIO(text.encode()))
        record.update(size=archive.stat().st_size, sha256=hashlib.sha256(archive.read_bytes()).hexdigest())
        archive.with_name("repodata.json").write_text(json.dumps({"packages": {archive.name: record}}))
        text = f"channels: [{self.url}/conda, nodefaults]\r\ndependencies: [data]\r\nvariables: {{A: 1.10, B: b}}\r\n"
        (self.dir / "environment.yml").write_text(text, "utf-16")
        done = self.run_with("--packages environment.yml --env B=own", "sh", "-c", "echo $A $B ${DATA#$CONDA_PREFIX}")
        self.assertEqual(done.stdout, "1.10 own /data\n")


class Sharing(Projects):
    def test_muster_task_is_imported_unless_the_project_has_that_name(self):
        self.write({"r.txt": "tool"})
        for options in ("", "--env PYTHONPATH=src", "--packages r.txt"):
            got = self.value(options, "m('muster.task').inside(), m('muster').Client.__name__")
            self.assertEqual(got, "True Client")
        self.run_with("--packages r.txt", "sh", "-c", "PYTHONPATH=src python -c 'import muster.task'")
        self.write({"site/muster/__init__.py": "OWN = 1"})
        script = "PYTHONPATH=$PYTHONPATH:site python3 -c 'import muster; print(muster.OWN)'"
        self.assertEqual(self.run_with("", "sh", "-c", script).stdout, "1\n")

    def test_builds_share_downloads_and_bytecode_also_after_a_failure(self):
        self.publish("main", "large", "1")
        inodes = "[m('os').stat(file).st_ino for file in (m('large').__file__, m('large').__cached__)]"
        self.write({"r.txt": "large"})
        first = self.value("--packages r.txt", inodes)
        self.write({"r.txt": "large\nmisspelt"})
        self.failure("--packages r.txt")
        self.requests.clear()
        self.write({"r.txt": "large\ntool"})
        self.assertEqual(self.value("--packages r.txt", inodes), first)
        self.assertEqual([path for path in self.requests if "large-1" in path], [])
        # The downloads have a list without this version.
        self.publish("main", "large", "2")
        os.utime(self.served / "main/large")
        self.write({"r.txt": "large==2"})
        self.assertEqual(self.value("--packages r.txt", "m('large').VERSION"), "2")

    def test_a_write_of_a_task_reaches_no_later_task(self):
        for text in ("other", "other\ntool"):
            self.write({"r.txt": text})
            self.run_with("--packages r.txt", "true")
        script = "cd $MUSTER_PACKAGES/lib/*/site-packages; chmod u+w other.py; echo VERSION = 0 >> other.py"
        done = self.run_with("--packages r.txt", "sh", "-c", script, codes=None)
        self.assertEqual(done.returncode == 0, self.ISOLATION == "none")
        for text in ("other", "other\nengine"):
            self.write({"r.txt": text})
            self.assertEqual(self.value("--packages r.txt", "m('other').VERSION"), "1")
