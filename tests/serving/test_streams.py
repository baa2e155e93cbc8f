"""WebSockets, server-sent events and gRPC with real servers and clients. A rollout cuts no stream."""

import contextlib
import http.client
import queue

import grpc
from cluster import LONG, until
from grpc_health.v1 import health_pb2, health_pb2_grpc
from serving import UVICORN, Serving
from websockets.sync.client import connect


class Streams(Serving):
    def test_websocket_and_events_of_uvicorn_outlast_a_rollout(self) -> None:
        service = {"auth": "none", "health": {"every": "200ms"}, "drain": "5m"}
        task = {"run": UVICORN.format("streams"), "service": service}
        self.promoted(self.deploy("web", {**task, "env": {"VERSION": "v1"}}))
        url = f"ws://{self.address}/web/echo"

        with connect(url, proxy=None) as socket, contextlib.closing(http.client.HTTPConnection(self.address)) as client:
            client.request("GET", "/web/events")
            events = client.getresponse()
            self.assertEqual(events.readline(), b"data: v1\n")
            job = self.deploy("web", {**task, "env": {"VERSION": "v2"}})
            self.wait_replicas("web", "draining", "ready")
            socket.send("x" * 500_000)
            self.assertEqual(socket.recv(LONG), "v1 " + "x" * 500_000)
            with connect(url, proxy=None) as new:
                new.send("hello")
                self.assertEqual(new.recv(LONG), "v2 hello")
            self.assertEqual([events.readline() for _ in range(200)], [b"\n", b"data: v1\n"] * 100)
            events.close()

        self.promoted(job)
        self.wait_replicas("web", "ready")

    def test_grpc_calls_and_streams_outlast_a_rollout(self) -> None:
        service = {"auth": "none", "protocol": "grpc", "health": {"path": "test.Echo", "every": "200ms"}, "drain": "5m"}
        task = {"run": "python3 echo_grpc.py", "service": service}
        self.promoted(self.deploy("echo", {**task, "env": {"VERSION": "v1"}}))
        channel = self.enterContext(grpc.insecure_channel(self.address, [("grpc.enable_http_proxy", 0)]))
        options = {"metadata": [("muster-service", "echo")], "timeout": LONG}
        say = channel.unary_unary("/test.Echo/Say")

        answer, call = say.with_call(b"hello", **options)
        self.assertEqual((answer, dict(call.trailing_metadata())["length"]), (b"v1 hello", "5"))
        health = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), **options)
        self.assertEqual(health.status, health_pb2.HealthCheckResponse.SERVING)
        with self.assertRaises(grpc.RpcError) as refused:
            say(b"", **options)
        self.assertEqual(refused.exception.code(), grpc.StatusCode.INVALID_ARGUMENT)

        messages: queue.Queue[bytes | None] = queue.Queue()
        self.addCleanup(messages.put, None)
        chat = channel.stream_stream("/test.Echo/Chat")(iter(messages.get, None), **options)
        messages.put(b"before")
        self.assertEqual(next(chat), b"v1 before")
        job = self.deploy("echo", {**task, "env": {"VERSION": "v2"}})
        until("the new revision", lambda: say(b"a", **options) == b"v2 a")
        self.wait_replicas("echo", "draining", "ready")
        messages.put(b"after")
        messages.put(None)
        self.assertEqual((list(chat), chat.code()), ([b"v1 after"], grpc.StatusCode.OK))

        self.promoted(job)
        self.wait_replicas("echo", "ready")
