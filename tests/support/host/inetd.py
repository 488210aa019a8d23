"""Runs a command for each connection to the listening socket on standard input: `python inetd.py COMMAND...`.

This is a process and no thread, because a test that forks would pass the thread's open connections on to its child.
"""

import socket
import subprocess
import sys


def main(command: list[str]) -> None:
    listener = socket.socket(fileno=sys.stdin.fileno())
    while True:
        connection, _ = listener.accept()
        with connection:
            subprocess.Popen(command, stdin=connection, stdout=connection)


if __name__ == "__main__":
    main(sys.argv[1:])
