"""A grpcio server with the health service, a unary call and a stream in both directions. Messages are bytes."""

import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

VERSION = os.environ["VERSION"].encode()


def say(message: bytes, context: grpc.ServicerContext) -> bytes:
    if not message:
        context.abort(grpc.StatusCode.INVALID_ARGUMENT, "nothing to say")
    context.set_trailing_metadata([("length", str(len(message)))])
    return VERSION + b" " + message


def chat(messages: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[bytes]:
    return (VERSION + b" " + message for message in messages)


calls = {"Say": grpc.unary_unary_rpc_method_handler(say), "Chat": grpc.stream_stream_rpc_method_handler(chat)}
server = grpc.server(ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler("test.Echo", calls)])
status = health.HealthServicer()
status.set("test.Echo", health_pb2.HealthCheckResponse.SERVING)
health_pb2_grpc.add_HealthServicer_to_server(status, server)
server.add_insecure_port(f"{os.environ['MUSTER_HOST']}:{os.environ['MUSTER_PORT']}")
server.start()
server.wait_for_termination()
