"""Carries many shells and TCP connections of a client host over the standard input and output of one session.

Each of them is a numbered *channel*. A frame is one line; `host/io/multiplexed_session.py` is the other
end. The argument is the shell. Nothing is stored on the host.

Python 3.6 and the standard library only: this file is sent to client hosts.
"""

import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress

READY = b"hsmctl multiplexer 1\n"
SHELL, CONNECT, DATA, ERRORS, TAKEN, END, PING = range(7)
"""The kinds of frames. CONNECT has `ADDRESS PORT SECONDS`, and TAKEN the number of bytes that hsmctl has used."""
MARK = b"%!"
"""Begins each frame, and occurs in none. Programs of the host's login can print between the frames."""
CHUNK = 64 * 1024
WINDOW = 4 * 1024 * 1024
"""How much of a channel's output may be on its way or unused, so that no channel holds up the others."""
_printing = threading.Lock()


def pack_frame(number: int, kind: int, data: bytes) -> bytes:
    """Return the line of a frame: the mark, its bytes with `%` and line ends escaped, its channel and its kind."""
    return MARK + b"%s %d %d\n" % (data.replace(b"%", b"%25").replace(b"\n", b"%0A"), number, kind)


def unpack_frame(line: bytes) -> "tuple[int, int, bytes]":
    """Return the channel, kind and bytes of the frame that ends a line. Raises ValueError if there is none."""
    data, number, kind = line[line.rindex(MARK) + len(MARK) :].rsplit(b" ", 2)
    return int(number), int(kind), data.replace(b"%0A", b"\n").replace(b"%25", b"%")


def _write(descriptor: int, data: bytes) -> None:
    while data:
        data = data[os.write(descriptor, data) :]


class _Channel:
    """One shell or connection. A thread passes on its input, and one each of its outputs."""

    def __init__(self, number: int) -> None:
        self._number = number
        self._changed = threading.Condition()
        self._input = bytearray()
        self._room = WINDOW
        self._is_ended = False

    def accept(self, kind: int, data: bytes) -> None:
        """Handle a frame of hsmctl, without waiting."""
        with self._changed:
            if kind == DATA:
                self._input += data
            elif kind == TAKEN:
                self._room += int(data)
            else:
                self._is_ended = True
            self._changed.notify_all()

    def run_shell(self, _: bytes) -> None:
        """Run a shell. At the channel's end it only loses its input and output, as when a session ends."""
        pipe = subprocess.PIPE
        try:
            shell = subprocess.Popen(sys.argv[1:], 0, stdin=pipe, stdout=pipe, stderr=pipe)  # noqa: S603 - the shell
        except OSError as error:
            self._print(ERRORS, str(error).encode())
            self._print(END, b"")
            return
        stdin, stdout, stderr = filter(None, (shell.stdin, shell.stdout, shell.stderr))

        def pass_errors() -> None:
            with stderr:
                self._pass_output(stderr.fileno(), ERRORS)

        def pass_output() -> None:
            with stdout:
                self._pass_output(stdout.fileno(), DATA)
            errors.join(1)  # they explain the end
            self._print(END, b"")

        errors = threading.Thread(target=pass_errors, daemon=True)
        errors.start()
        threading.Thread(target=pass_output, daemon=True).start()
        with stdin:
            self._pass_input(stdin.fileno())
        shell.wait()

    def run_connection(self, request: bytes) -> None:
        """Open a TCP connection and relay it. The first line is `open SECONDS` or `closed REASON`."""
        address, port, seconds = request.decode().split()
        try:
            socket.getaddrinfo(address, None)  # what that loads must not count as the time of the connection
            began = time.monotonic()
            far = socket.create_connection((address, int(port)), float(seconds))
        except OSError as error:
            self._print(DATA, f"closed {error.strerror or 'Connection timed out'}\n".encode())
            self._print(END, b"")
            return
        self._print(DATA, f"open {time.monotonic() - began}\n".encode())
        far.settimeout(None)

        def pass_output() -> None:
            self._pass_output(far.fileno(), DATA)
            self._print(END, b"")

        output = threading.Thread(target=pass_output, daemon=True)
        output.start()
        with far:
            self._pass_input(far.fileno())
            with suppress(OSError):
                far.shutdown(socket.SHUT_RDWR)
            output.join()

    def _pass_input(self, descriptor: int) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._input or self._is_ended)
                data = bytes(self._input[:CHUNK])
                del self._input[:CHUNK]
            if not data:
                return
            with suppress(OSError):  # its output tells that it has ended
                _write(descriptor, data)

    def _pass_output(self, descriptor: int, kind: int) -> None:
        with suppress(OSError):
            for data in iter(lambda: os.read(descriptor, CHUNK), b""):
                with self._changed:
                    self._changed.wait_for(lambda: self._room > 0 or self._is_ended)
                    if self._is_ended:
                        return
                    self._room -= len(data)
                self._print(kind, data)

    def _print(self, kind: int, data: bytes) -> None:
        with _printing, suppress(OSError):  # the end of the input follows
            _write(1, pack_frame(self._number, kind, data))


def main() -> None:
    """Serve channels until the input ends. The process then waits for its shells."""
    _write(1, READY)
    channels = {}
    with suppress(ValueError, OSError):
        for line in sys.stdin.buffer:
            if not line.endswith(b"\n"):  # the session was cut off
                break
            number, kind, data = unpack_frame(line)
            if kind == PING:
                with _printing:
                    _write(1, line)
            elif kind in (SHELL, CONNECT):
                channel = channels[number] = _Channel(number)
                run = channel.run_shell if kind == SHELL else channel.run_connection
                threading.Thread(target=run, args=(data,), daemon=kind == CONNECT).start()
            elif number in channels:
                (channels.pop(number) if kind == END else channels[number]).accept(kind, data)
    for channel in channels.values():
        channel.accept(END, b"")
    for thread in threading.enumerate():  # once the main thread has ended, a shell could start no threads
        if thread is not threading.main_thread() and not thread.daemon:
            thread.join()


if __name__ == "__main__":
    main()
