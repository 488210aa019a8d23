"""Runs command lines in children of a process that has imported hsmctl, for scripts that run hundreds of them."""

from __future__ import annotations

import json
import os
import shlex
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from recorded.server import preload, text

from hsmctl.cli.root import run


@dataclass(frozen=True)
class Ended:
    """The result of a child; a negative code is the signal that killed it."""

    code: int
    out: str
    err: str
    seconds: float
    cpu: float
    mebibytes: float


def start(work: Callable[[], int]) -> Callable[[], Ended]:
    """Start work in a child; the returned function waits for it."""
    out, err, began = tempfile.TemporaryFile(), tempfile.TemporaryFile(), time.monotonic()  # noqa: SIM115
    sys.stdout.flush()
    if not (child := os.fork()):
        for number, stream in enumerate((os.open(os.devnull, os.O_RDONLY), out.fileno(), err.fileno())):
            os.dup2(stream, number)
        try:
            os._exit(work())
        finally:
            sys.excepthook(*sys.exc_info())
            os._exit(70)

    def wait() -> Ended:
        _, status, used = os.wait4(child, 0)
        figures = time.monotonic() - began, used.ru_utime + used.ru_stime, used.ru_maxrss / 1024
        return Ended(os.waitstatus_to_exitcode(status), text(out), text(err), *figures)

    return wait


def forked(line: str, connect=None) -> Ended:
    """Run a command line to its end."""
    began = time.monotonic()
    return start(lambda: run(shlex.split(line), connect, lived=lambda: time.monotonic() - began))()


def answer(line: str, query: str = "@"):
    """A part of the data that a command prints."""
    ended = forked(f"{line} --query {shlex.quote(query)}")
    assert ended.out, f"{line}: {ended.err}"
    return json.loads(ended.out)


@contextmanager
def own_folder() -> Iterator[Path]:
    """A temporary folder as the current one, with the state, the configuration and the lab."""
    with tempfile.TemporaryDirectory(prefix="hsmctl-") as name:
        os.chdir(name)
        places = {"HSMCTL_LAB_HOME": "lab", "HSMCTL_STATE_HOME": "state", "HSMCTL_CONFIG": "config.toml"}
        os.environ.update({variable: f"{name}/{place}" for variable, place in places.items()}, HSMCTL_CONTEXT="")
        os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_ENDPOINT_URL="http://127.0.0.1:1")
        yield Path(name)


@contextmanager
def own_lab() -> Iterator[Path]:
    """The same with a running lab of two HSMs."""
    with own_folder() as folder:
        preload()
        try:
            answer("lab up --hsms 2 --zones 2 --delay 0 --seed-keys 3")
            yield folder
        finally:
            forked("lab reset --yes")
