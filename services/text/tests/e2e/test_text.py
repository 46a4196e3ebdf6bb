"""Tests the text service in its container, with a client that learns all types by reflection."""

from support import rpc, system


def test_new_and_legacy_clients_get_responses_and_the_server_stops_cleanly(running):
    port = system.port("text", "text")
    with running("text", "text"):
        schema = rpc.schema(port)
        response = rpc.call(schema, port, "ensemble.text.v1.TextService/Reverse", text="noël")
        assert response.text == "lëon"
        response = rpc.call(schema, port, "Reverse/reverse", text="some text")
        assert response.message == "txet emos"
