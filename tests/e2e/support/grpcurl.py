"""The subset of `grpcurl -plaintext` that the README uses.

grpcurl -plaintext [-d JSON] ADDRESS list
grpcurl -plaintext [-d JSON] ADDRESS package.Service/Method
"""

import sys

from google.protobuf import json_format

from support import rpc


def main(arguments: list[str]) -> None:
    """Prints the services, or the response as JSON."""
    arguments.remove("-plaintext")
    data = "{}"
    if "-d" in arguments:
        index = arguments.index("-d")
        data = arguments[index + 1]
        del arguments[index : index + 2]
    address, path = arguments
    port = int(address.rpartition(":")[2])
    if path == "list":
        print("\n".join(rpc.services(port)))
        return
    schema = rpc.schema(port)
    request, _ = schema.method(path)
    message = json_format.Parse(data, request())
    stub, _ = schema.stub(schema.channel, path)
    print(json_format.MessageToJson(stub(message, timeout=rpc.TIMEOUT)))


if __name__ == "__main__":
    main(sys.argv[1:])
