"""Interrupts a command where it touches the outside, so that no test depends on hsmctl's classes.

These functions are for the `prepare` of a command: they change its process for good.
"""

import json
import os
import signal
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path

from botocore.handlers import BUILTIN_HANDLERS


def die(after: float = 0) -> None:
    """Send SIGKILL to this process, now or after some seconds."""
    if after:
        threading.Timer(after, die).start()
    else:
        os.kill(os.getpid(), signal.SIGKILL)


def around_journal_records(before: Callable[[dict], object], after: Callable[[dict], object]) -> None:
    """Call these with each record, before and after it is written to the journal."""
    write = os.write

    def watched(descriptor: int, content: bytes) -> int:
        if Path(f"/proc/self/fd/{descriptor}").readlink().name != "journal.jsonl":
            return write(descriptor, content)
        record = json.loads(bytes(content))
        before(record)
        written = write(descriptor, content)
        after(record)
        return written

    os.write = watched


def die_at(kind: str, number: int) -> None:
    """Die right after the start of a step is recorded, or right before its end is."""

    def watch(wanted: str, record: dict) -> None:
        if (record["kind"], record.get("number")) == (kind, number) and kind == wanted:
            die()

    around_journal_records(partial(watch, "step-done"), partial(watch, "step-started"))


def before_request(operation: str, call: Callable[[dict], object]) -> None:
    """Call this with the parameters of each request for an operation of AWS, such as `s3.PutObject`."""

    def handler(params: dict, **_: object) -> None:
        call(params)

    BUILTIN_HANDLERS.append((f"provide-client-params.{operation}", handler))
