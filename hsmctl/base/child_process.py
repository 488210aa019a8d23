"""Runs a program of this machine with limits on its time and on its output."""

from __future__ import annotations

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
    """Run a program to its end; at a limit it is killed.

    Raises:
        subprocess.TimeoutExpired: it did not end in time.
        OSError: it cannot be started, or printed too much.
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
            if (left := deadline - time.monotonic()) <= 0:
                raise subprocess.TimeoutExpired(child.args, 0)
            for ready, _ in streams.select(left):
                if ready.data in printed:
                    more = _receive(ready.data, printed[ready.data])
                else:
                    more = bool(unsent := _send(ready.data, unsent))
                if not more:
                    streams.unregister(ready.data).data.close()
    return list(map(bytes, printed.values()))


def _receive(stream: IO[bytes], printed: bytearray) -> bool:
    """Add what has arrived; False at the end."""
    printed += (part := stream.read(65_536))
    if len(printed) > LARGEST_OUTPUT:
        raise OSError(errno.EFBIG, f"it printed more than {LARGEST_OUTPUT // MIB} MiB")
    return bool(part)


def _send(stream: IO[bytes], unsent: memoryview) -> memoryview:
    """Write as much as never blocks, and return the rest; a program may end without reading its input."""
    try:
        return unsent[os.write(stream.fileno(), unsent[: select.PIPE_BUF]) :]
    except BrokenPipeError:
        return unsent[:0]
