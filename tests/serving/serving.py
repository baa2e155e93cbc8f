"""A cluster with a gateway, for tests with real servers."""

import pathlib
import socket
import subprocess
import unittest

from cluster import BINARY, Cluster, Json, until

SERVERS = pathlib.Path(__file__).resolve().parent / "servers"
UVICORN = "uvicorn {}:app --host $MUSTER_HOST --port $MUSTER_PORT --no-access-log"


class Serving(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = Cluster("--cpus", "8", "--memory", "16GiB")
        self.addCleanup(self.cluster.stop)
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            self.address = f"127.0.0.1:{free.getsockname()[1]}"
        with open(self.cluster.top / "gateway.log", "wb") as log:
            command = [BINARY, "gateway", "--listen", self.address]
            gateway = subprocess.Popen(command, env=self.cluster.env, stdout=log, stderr=log)
        self.addCleanup(gateway.wait)
        self.addCleanup(gateway.kill)
        until("the gateway", lambda: self.cluster.json("service", "list")["gateways"])

    def deploy(self, name: str, task: Json) -> str:
        """Submits a deployment of a server in servers/, and returns the job."""
        return self.cluster.submit({"serve": task}, SERVERS, name)

    def promoted(self, job: str) -> None:
        self.assertEqual(self.cluster.end(job), 0, self.cluster.muster("show", job).stdout)

    def wait_replicas(self, name: str, *states: str) -> None:
        def found() -> tuple[str, ...]:
            return tuple(replica["state"] for replica in self.cluster.json("service", "show", name)["replicas"])

        until(f"replicas that are {states}", lambda: found() == states)
