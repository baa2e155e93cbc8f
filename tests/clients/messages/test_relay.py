"""examples/messages with a real NATS server. `scripts/suites/test-messages.sh` installs it."""

import asyncio
import json
import subprocess
import sys
import unittest

import nats
from cluster import BINARY, LONG, REPOSITORY, Cluster, until

KEY = "0123456789abcdef0123"


class Relay(unittest.TestCase):
    def start(self, name: str, *command: str, **env: str) -> "subprocess.Popen[bytes]":
        with open(self.cluster.top / name, "wb") as log:
            process = subprocess.Popen(command, env=self.cluster.env | env, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        self.logged(name, "ready")
        return process

    def logged(self, name: str, text: str) -> None:
        until(f"{text!r} from {name}", lambda: text in (self.cluster.top / name).read_text(), 30)

    def relay(self, *arguments: str, key: str = KEY) -> "subprocess.Popen[bytes]":
        command = [sys.executable, str(REPOSITORY / "examples/messages/relay.py"), *arguments]
        return self.start(arguments[0], *command, NATS_URL=self.url, WEBHOOK_KEY=key)

    def setUp(self) -> None:
        self.cluster: Cluster = Cluster()
        self.addCleanup(self.cluster.stop)
        top = self.cluster.top
        folders = ["-sd", str(top), "--ports_file_dir", str(top)]
        self.start("nats", "nats-server", "-js", "-a", "127.0.0.1", "-p", "-1", *folders)
        ports = until("the port", lambda: "".join(file.read_text() for file in top.glob("*.ports")))
        self.url: str = json.loads(ports)["nats"][0]
        (top / "ingest.yaml").write_text("on: [{webhook: data}]\ntasks: {t: {run: 'echo {{ run.event }}'}}")
        self.cluster.muster("job", "put", "ingest.yaml")
        subprocess.run([BINARY, "secret", "set", "WEBHOOK_DATA"], input=KEY.encode(), env=self.cluster.env, check=True)

    def test_redelivered_message_starts_one_run_whose_events_return(self) -> None:
        asyncio.run(self.round_trip())

    async def round_trip(self) -> None:
        connection = await nats.connect(self.url)
        broker = connection.jetstream()
        # A refused message stays in the broker.
        inward, outward = self.relay("trigger", "sales", "data", key="wrong"), self.relay("events", "muster")
        await broker.publish("sales", b"\xff" * 100_000)
        self.logged("trigger", "answered 401")
        ended = await broker.subscribe("muster.succeeded")
        inward.kill()
        inward = self.relay("trigger", "sales", "data")
        first = json.loads((await ended.next_msg(LONG)).data)

        # Both relays die, and the broker loses the acknowledgement.
        inward.kill()
        outward.kill()
        await broker.delete_consumer("sales", "muster_default_data_sales")
        await broker.publish("sales", b"{}", headers={"Nats-Msg-Id": "batch-2"})
        self.relay("trigger", "sales", "data")
        self.logged("trigger", "delivered sales-1-")
        self.relay("events", "muster")
        second = json.loads((await ended.next_msg(LONG)).data)
        await connection.close()

        self.assertEqual(self.cluster.muster("logs", str(second["job"])).stdout.strip(), "data:batch-2")
        runs = self.cluster.json("schedule", "show", "ingest")["runs"]
        self.assertEqual([run["job"] for run in runs], [second["job"], first["job"]])
