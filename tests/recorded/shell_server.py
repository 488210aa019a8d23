"""Gives a shell an `hsmctl` that starts at once: each command runs in a fork of this process, which has imported it.

`PYTHON shell_server.py FOLDER` writes the program FOLDER/hsmctl, prints a line, and serves it until it is ended.
"""

import marshal
import os
import socket
import sys
from pathlib import Path

from server import become, preload, run

PROGRAM = """#!/bin/sh
exec '{python}' -IS -c '
import marshal, os, socket, sys
server = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
request = dict(words=sys.argv[1:], folder=os.getcwd(), environment=dict(os.environ), typed=[])
os.chdir("{folder}")
server.connect("socket")
socket.send_fds(server, [marshal.dumps(request)], [0, 1, 2])
sys.exit(int(server.recv(8)))' "$@"
"""


def serve(listener: socket.socket) -> None:
    """Run each command with the streams of the program that asks; one in the background delays no other."""
    while True:
        with listener.accept()[0] as client:
            if not os.fork():
                try:
                    answer(client)
                finally:
                    os._exit(0)


def answer(client: socket.socket) -> None:
    message, streams, *_ = socket.recv_fds(client, 1 << 16, 3)
    if not (child := os.fork()):
        become(request := marshal.loads(message), *streams)
        run(request["words"])
    for stream in streams:
        os.close(stream)
    client.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))


if __name__ == "__main__":
    os.chdir(sys.argv[1])  # the path of a socket must be short
    Path("hsmctl").write_text(PROGRAM.format(python=sys.executable, folder=sys.argv[1]))
    Path("hsmctl").chmod(0o700)
    preload()
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listening.bind("socket")
    listening.listen()
    os.write(1, b"ready\n")
    serve(listening)
