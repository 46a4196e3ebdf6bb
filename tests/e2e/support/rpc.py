"""A gRPC client that learns all types from the reflection service of a server."""

import functools
import os
import threading

os.environ.setdefault("GRPC_VERBOSITY", "NONE")

import grpc  # noqa: E402
from google.protobuf import descriptor_pool, message_factory  # noqa: E402
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (  # noqa: E402
    ProtoReflectionDescriptorDatabase,
)

# The timeout of a request, in seconds. Only a server that hangs takes so long.
TIMEOUT = 60
OPTIONS = [
    # Each client has its own connection, without a proxy.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_receive_message_length", -1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
]


def channel(port: int, *options: tuple[str, int]) -> grpc.Channel:
    """A connection to a published port."""
    return grpc.insecure_channel(f"127.0.0.1:{port}", options=[*OPTIONS, *options])


class Schema:
    """The types of a server, loaded when they are first used."""

    def __init__(self, port: int):
        self.channel = channel(port)
        # A pool with a remote database is not thread-safe.
        self.lock = threading.Lock()
        self.pool = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(self.channel))

    def method(self, path: str):
        """Request and response of `package.Service/Method`."""
        service, _, name = path.partition("/")
        with self.lock:
            described = self.pool.FindServiceByName(service).methods_by_name[name]
            return (
                message_factory.GetMessageClass(described.input_type),
                message_factory.GetMessageClass(described.output_type),
            )


@functools.cache
def schema(port: int) -> Schema:
    """The types of the server behind a port."""
    return Schema(port)


def call(types: Schema, port: int, path: str, **fields):
    """Calls a method over a new connection."""
    request, response = types.method(path)
    # grpcio has no limit for its own retries of a call that a stopping server does not accept.
    with channel(port, ("grpc.enable_retries", 0)) as connection:
        stub = connection.unary_unary(
            f"/{path}",
            request_serializer=request.SerializeToString,
            response_deserializer=response.FromString,
        )
        return stub(request(**fields), timeout=TIMEOUT)


def is_serving(port: int, service: str) -> bool:
    """Whether a server is serving, by the gRPC health check that the kubelet uses."""
    request = bytes([10, len(service), *service.encode()])
    with channel(port) as connection:
        try:
            return (
                connection.unary_unary("/grpc.health.v1.Health/Check")(request, timeout=TIMEOUT)
                == b"\x08\x01"
            )
        except grpc.RpcError:
            return False
