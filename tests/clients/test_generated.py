"""Clients of openapi-generator in Go, Java, Python and TypeScript, generated from coordinator/openapi.json.

`scripts/suites/test-clients.sh` installs the tools and sets PATH. The client of openapi-python-client is tested by
`make test-system`, and that of openapi-typescript by its guide.
"""

import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

from cluster import LONG, REPOSITORY, Cluster

HERE = pathlib.Path(__file__).resolve().parent
# Without tests and documentation.
ONLY_CODE = "apiTests=false,modelTests=false,apiDocs=false,modelDocs=false"
JOB_FILE = {
    "name": "train",
    "tasks": {
        "train": {
            "run": "echo weights > $MUSTER_OUTPUT_DIR/model.pt; echo GPUs: $MUSTER_GPU_COUNT",
            "resources": {"gpus": 1},
            "outputs": {"model": {"path": "model.pt"}},
        }
    },
}


class Generated(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="mc"))
        self.addCleanup(shutil.rmtree, self.directory)

    def run_here(self, *command: str, **variables: str) -> str:
        done = subprocess.run(
            command, cwd=self.directory, env={**os.environ, **variables}, stdin=subprocess.DEVNULL,
            capture_output=True, text=True, timeout=10 * LONG,
        )
        self.assertEqual(done.returncode, 0, f"{command}: {done.stdout}{done.stderr}")
        return done.stdout

    def generate(self, generator: str, *options: str) -> None:
        document = str(REPOSITORY / "coordinator/openapi.json")
        self.run_here(
            "openapi-generator-cli", "generate", "-i", document, "-g", generator, "-o", ".",
            "--global-property", ONLY_CODE, *options,
        )

    def start_cluster(self) -> dict[str, str]:
        """Starts a cluster with a GPU, and returns the variables that select it."""
        cluster = Cluster("--gpus", "1xH100-80GB")
        self.addCleanup(cluster.stop)
        return {
            "MUSTER_ADDRESS": cluster.json("context", "show")["addresses"][0],
            "MUSTER_TOKEN": cluster.muster("context", "show", "--token").stdout.strip(),
        }

    @unittest.skipUnless(shutil.which("go"), "go is not installed")
    def test_go_client_runs_a_job(self) -> None:
        module = ("--git-user-id", "muster-cluster", "--git-repo-id", "client")
        self.generate("go", *module, "-p", "packageName=muster")
        (self.directory / "use").mkdir()
        shutil.copy(HERE / "go/main.go", self.directory / "use")
        # The client needs only the standard library, so nothing is downloaded.
        go = {"CGO_ENABLED": "0", "GOFLAGS": "-mod=mod", "GOPROXY": "off", "GOTOOLCHAIN": "local"}
        self.run_here("go", "build", "-o", "run-job", "./use", **go)
        printed = self.run_here("./run-job", JOB_FILE=json.dumps(JOB_FILE), **self.start_cluster())
        self.assertEqual(printed, "succeeded\nGPUs: 1\nmodel: weights\n")

    def test_python_client_runs_a_job_and_sends_misspelled_fields(self) -> None:
        self.generate("python", "-p", "disallowAdditionalPropertiesIfNotPresent=false")
        program = str(HERE / "python/use_generator_client.py")
        self.run_here(sys.executable, program, PYTHONPATH=str(self.directory), **self.start_cluster())

    @unittest.skipUnless(shutil.which("tsc"), "tsc is not installed")
    def test_typescript_client_compiles(self) -> None:
        self.generate("typescript-fetch")
        modules = ("--module", "esnext", "--moduleResolution", "bundler")
        self.run_here("tsc", "--noEmit", "--strict", "--target", "es2022", *modules, "index.ts")

    @unittest.skipUnless(shutil.which("mvn") and os.environ.get("MUSTER_MAVEN"), "MUSTER_MAVEN=1 is not set")
    def test_java_client_compiles(self) -> None:
        self.generate("java")
        self.run_here("mvn", "--quiet", "--batch-mode", "compile")


if __name__ == "__main__":
    unittest.main()
