"""Checks the text service in its container, with a client that learns all types by reflection."""

import rpc
import system
from harness import check, expect


@check("text: new and old clients get answers, and the server stops cleanly")
def answers() -> None:
    port = system.port("text", "text")
    with system.running("text", "text"):
        types = rpc.schema(port)
        answer = rpc.call(types, port, "ensemble.text.v1.TextService/Reverse", text="noël")
        expect(answer.text == "lëon", f"TextService/Reverse answers {answer}")
        answer = rpc.call(types, port, "Reverse/reverse", text="some text")
        expect(answer.message == "txet emos", f"Reverse/reverse answers {answer}")
