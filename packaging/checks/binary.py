"""Pushes, tails and queries with the binary that is the only argument."""

import socket
import sys
import tempfile

from .common import background, push_tail_query, report, wait_until_ready

with socket.create_server(("127.0.0.1", 0)) as free:
    address = f"127.0.0.1:{free.getsockname()[1]}"
with (
    tempfile.TemporaryDirectory() as data,
    background(sys.argv[1], "serve", "--http-listen", address, "--data-dir", data),
):
    wait_until_ready(f"http://{address}")
    push_tail_query([sys.argv[1]], "binary", f"http://{address}")
report("The binary pushes, tails and queries.")
