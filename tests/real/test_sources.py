"""Inputs from real servers on the loopback interface: `gs://` from fake-gcs-server, and `https://` from nginx."""

import gzip
import hashlib
import json
import os
import pathlib
import shutil
import socket
import subprocess
import tempfile
import unittest
import urllib.request
from unittest import mock

from cluster import Cluster, until

LARGE = os.urandom(1 << 20) * 20
NGINX = """daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    log_format sent '$uri $body_bytes_sent'; access_log sent.log sent;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    server {{ listen 127.0.0.1:{port} ssl; ssl_certificate own.pem; ssl_certificate_key own.key; root files; }}
}}"""


def digest(data):
    return hashlib.sha256(data).hexdigest()


class Sources(unittest.TestCase):
    def setUp(self):
        self.top = pathlib.Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.top)
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]

    def serve(self, *command):
        server = subprocess.Popen(command, cwd=self.top, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(server.wait)
        self.addCleanup(server.terminate)

        def listens():
            self.assertIsNone(server.poll(), command)
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        until(command[0], listens)

    def start(self, **env):
        with mock.patch.dict(os.environ, env):
            self.cluster = Cluster("--workers", "2", "--gpus", "1xH100-80GB")
        self.addCleanup(self.cluster.stop)

    def read(self, url, below=""):
        script = f'sha256sum <"$MUSTER_INPUT_D{below}"'
        return self.cluster.muster("run", "--input", f"d={url}", "--", "sh", "-c", script).stdout.split()[0]

    def google(self):
        program = os.environ.get("MUSTER_TEST_GCS")
        if not program:
            self.skipTest("MUSTER_TEST_GCS does not name fake-gcs-server; scripts/suites/test-real.sh installs it")
        host = f"127.0.0.1:{self.port}"
        options = f"-scheme http -backend memory -host 127.0.0.1 -port {self.port} -public-host {host}"
        self.serve(program, *options.split())
        self.post("storage/v1/b", json.dumps({"name": "data"}).encode())
        self.start(STORAGE_EMULATOR_HOST=f"http://{host}")

    def post(self, path, body):
        headers = {"Content-Type": "application/json"}
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{self.port}/{path}", body, headers)).close()

    def upload(self, name, body, options=""):
        self.post(f"upload/storage/v1/b/data/o?uploadType=media&name={name}{options}", body)

    def test_google_object_and_prefix(self):
        self.google()
        self.upload("set/large", LARGE)
        self.upload("set/in/small", b"small")
        self.assertEqual(self.read("gs://data/set/large"), digest(LARGE))
        self.assertEqual(self.read("gs://data/set/", "/in/small"), digest(b"small"))

    def test_google_object_with_the_encoding_gzip_is_unpacked(self):
        self.google()
        text = b"a,b\n" * 10_000
        packed = gzip.compress(text)
        self.upload("set/a.csv", packed, "&contentEncoding=gzip")
        self.upload("set/a.gz", packed)
        self.assertEqual(self.read("gs://data/set/a.csv"), digest(text))
        self.assertEqual(self.read("gs://data/set/", "/a.csv"), digest(text))
        self.assertEqual(self.read("gs://data/set/", "/a.gz"), digest(packed))

    def nginx(self):
        program = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
        if not program or not shutil.which("openssl"):
            self.skipTest("nginx or openssl is not installed")
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1"
        own = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -CA ca.pem -CAkey ca.key"
        for name, options in ("ca", ""), ("own", own):
            command = f"{new} -subj /CN={name} -keyout {name}.key -out {name}.pem {options}"
            subprocess.run(command.split(), cwd=self.top, check=True, capture_output=True)
        (self.top / "files").mkdir()
        (self.top / "files/large").write_bytes(LARGE)
        (self.top / "nginx.conf").write_text(NGINX.format(port=self.port))
        self.serve(program, "-p", str(self.top), "-c", "nginx.conf", "-e", "stderr")
        self.start(SSL_CERT_FILE=str(self.top / "ca.pem"))
        return f"https://127.0.0.1:{self.port}/large"

    def test_web_file_with_and_without_a_digest(self):
        url = self.nginx()
        self.assertEqual(self.read(url), digest(LARGE))
        self.assertEqual(self.read(f"{url}#sha256={digest(LARGE)}"), digest(LARGE))
        wrong = self.cluster.muster("run", "--input", f"d={url}#sha256={'0' * 64}", "--", "true", codes=None)
        self.assertIn("is not the pinned content", wrong.stderr)

    def test_web_file_is_sent_once_for_two_workers(self):
        url = self.nginx()
        check = f'sha256sum <"$MUSTER_INPUT_D" | grep {digest(LARGE)}'
        task = {"run": check, "workers": 2, "resources": {"gpus": 1}, "inputs": {"d": url}}
        (self.top / "job.json").write_text(json.dumps({"tasks": {"read": task}}))
        self.cluster.muster("submit", "--wait", str(self.top / "job.json"))
        sent = sum(int(line.split()[1]) for line in (self.top / "sent.log").read_text().splitlines())
        self.assertEqual(sent, len(LARGE))
