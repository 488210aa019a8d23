"""Runs a local program with limits on its time and on the size of its output.

It replaces `subprocess.run` for programs that the operator configures, such as a command that prints a password. Such a
program may hang or print without end.
"""

import errno
import os
import select
import selectors
import subprocess
import time
from collections.abc import Sequence
from typing import IO

from hsmctl.base.text_file import MIB

LARGEST_OUTPUT = 16 * MIB


def run_limited(
    command: Sequence[str], seconds: float, stdin: bytes = b"", process_group: int | None = None
) -> subprocess.CompletedProcess[bytes]:
    """Run a program to its end and return its output. The program is killed if it exceeds a limit.

    Raises subprocess.TimeoutExpired if it did not end within `seconds`, and OSError if it cannot be started or printed
    more than `LARGEST_OUTPUT` bytes.

    Args:
        process_group: As for `subprocess.Popen`: 0 starts a new process group, and None keeps hsmctl's.
    """
    pipe = subprocess.PIPE
    deadline = time.monotonic() + seconds
    with subprocess.Popen(command, 0, stdin=pipe, stdout=pipe, stderr=pipe, process_group=process_group) as child:  # noqa: S603
        try:
            printed = _exchange(child, memoryview(stdin), deadline)
            return subprocess.CompletedProcess(command, child.wait(max(0.0, deadline - time.monotonic())), *printed)
        finally:
            child.kill()


def _exchange(child: subprocess.Popen[bytes], unsent: memoryview, deadline: float) -> list[bytes]:
    """Write the input, and read standard output and standard error until both end."""
    printed = {stream: bytearray() for stream in (child.stdout, child.stderr)}
    with selectors.PollSelector() as streams:
        for stream in filter(None, (child.stdin, *printed)):
            streams.register(stream, selectors.EVENT_READ if stream in printed else selectors.EVENT_WRITE, stream)
        while streams.get_map():
            if (seconds_left := deadline - time.monotonic()) <= 0:
                raise subprocess.TimeoutExpired(child.args, 0)
            for ready, _ in streams.select(seconds_left):
                if ready.data in printed:
                    stays_open = _receive(ready.data, printed[ready.data])
                else:
                    stays_open = bool(unsent := _send(ready.data, unsent))
                if not stays_open:
                    streams.unregister(ready.data).data.close()
    return list(map(bytes, printed.values()))


def _receive(stream: IO[bytes], printed: bytearray) -> bool:
    """Append the available output to `printed`. Return False if the stream has ended."""
    printed += (part := stream.read(65_536))
    if len(printed) > LARGEST_OUTPUT:
        raise OSError(errno.EFBIG, f"it printed more than {LARGEST_OUTPUT // MIB} MiB")
    return bool(part)


def _send(stream: IO[bytes], unsent: memoryview) -> memoryview:
    """Write as many bytes as cannot block, and return the rest.

    A program may end without reading its input; the rest is then dropped.
    """
    try:
        return unsent[os.write(stream.fileno(), unsent[: select.PIPE_BUF]) :]
    except BrokenPipeError:
        return unsent[:0]
