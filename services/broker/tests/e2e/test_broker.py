"""Checks the broker in its containers, with clients and workers on libzmq: those of the original
lab, and a worker of its own."""

import contextlib

import system
import zmq
from harness import PATIENCE, check, expect, until


@contextlib.contextmanager
def sockets():
    """Opens sockets that are connected to a port, and closes them at the end."""
    context = zmq.Context()

    def connect(kind: int, port: int) -> zmq.Socket:
        socket = context.socket(kind)
        # In milliseconds.
        socket.rcvtimeo = 1000 * PATIENCE
        socket.connect(f"tcp://127.0.0.1:{port}")
        return socket

    try:
        yield connect
    finally:
        context.destroy(linger=0)


def work(inputs: zmq.Socket, outputs: zmq.Socket) -> None:
    """Answers one line, as a worker of the lab does."""
    _, first, second = inputs.recv_string().split()
    outputs.send_string(f"gcd for {first} {second} is 6")


def lab_is_served(ports: list[int]) -> None:
    """Sends lines until a worker's answer is published to the clients."""
    with sockets() as connect:
        inputs, outputs = connect(zmq.SUB, ports[2]), connect(zmq.PUB, ports[3])
        inputs.subscribe("gcd")
        client, answers = connect(zmq.REQ, ports[0]), connect(zmq.SUB, ports[1])
        answers.subscribe("")
        answers.rcvtimeo = 100

        def answered() -> bool:
            """Whether an answer arrives. The subscriptions take effect after some time."""
            client.send_string("gcd 12 18")
            client.recv_string()
            if inputs.poll(100):
                work(inputs, outputs)
            received = []
            with contextlib.suppress(zmq.Again):
                while True:
                    received.append(answers.recv_string())
            expect("gcd 12 18" not in received, "the line is echoed")
            return "gcd for 12 18 is 6" in received

        until("the answer of a worker of the lab", answered)


def own_worker_is_used(port: int) -> None:
    """A client gets the answers of any worker on the service port."""
    with sockets() as connect:
        worker, client = connect(zmq.REP, port), connect(zmq.REQ, port)
        expect(worker.recv_string() == "", "the broker asks which requests the worker can answer")
        worker.send_string("reverse")
        client.send_string("reverse hello")
        worker.send_string(worker.recv_string().removeprefix("reverse ")[::-1])
        answer = client.recv_string()
        expect(answer == "olleh", f"reverse hello: {answer}")
        client.send_string("isprime 7")
        answer = client.recv_string()
        expect(answer == "7 is prime", f"isprime 7: {answer}")


@check("broker: clients and workers on libzmq are served, and all stop cleanly")
def answers() -> None:
    ports = [system.port("broker", "broker", index) for index in range(5)]
    with system.running("broker", "broker"):
        # Without the other workers, which would answer as well.
        lab_is_served(ports)
        with system.running("broker", "broker-prime", "broker-gcd"):
            own_worker_is_used(ports[4])
