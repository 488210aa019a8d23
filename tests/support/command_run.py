"""Runs a command line in this process on a test world; returns its output and exit code."""

import atexit
import io
import json
import logging
import os
import shutil
import tempfile
from collections.abc import Callable, Mapping
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.world import World

from hsmctl.app.root import run
from hsmctl.base.settings import Context, Settings
from hsmctl.connection import Connection

_LOG = logging.getLogger(__name__)
"""pytest shows this log below a test that fails."""
_LOG.setLevel(logging.INFO)
_OURS = tempfile.mkdtemp(prefix="hsmctl-tests-", dir=os.environ.get("PYTEST_DEBUG_TEMPROOT"))
atexit.register(shutil.rmtree, _OURS, ignore_errors=True)
SCRATCH = Path(_OURS) / "hsmctl"
"""The state folder of runs without one of their own."""


class ScreenBytes(io.RawIOBase):
    """The binary side of a Screen; bytes that are not UTF-8 become surrogates."""

    def __init__(self, screen: Screen) -> None:
        self._screen = screen

    def writable(self) -> bool:
        return True

    def write(self, data: bytes) -> int:
        self._screen.write(bytes(data).decode(errors="surrogateescape"))
        return len(data)


class Screen(io.StringIO):
    """A text stream that can be a terminal and has an encoding."""

    def __init__(self, *, terminal: bool, encoding: str) -> None:
        super().__init__()
        self._terminal = terminal
        self._encoding = encoding
        self.buffer = ScreenBytes(self)

    @property
    def encoding(self) -> str:  # type: ignore[override]
        return self._encoding

    def isatty(self) -> bool:
        return self._terminal


@dataclass(frozen=True)
class Ran:
    """The exit code and output of one run."""

    code: int
    out: str
    err: str

    @property
    def document(self) -> Any:
        """Standard output, read as JSON."""
        return json.loads(self.out)


def hsmctl(
    world: World,
    *arguments: str,
    context: Context | None = None,
    folder: Path = SCRATCH,
    terminal: bool = False,
    encoding: str = "utf-8",
    environ: Mapping[str, str] | None = None,
    age: Callable[[], float] = lambda: 0.0,
) -> Ran:
    """Run `hsmctl ARGUMENTS` on the test world; the environment contains only the folders of hsmctl."""
    stdout, stderr = (Screen(terminal=terminal, encoding=encoding) for _ in range(2))
    variables = {"HSMCTL_STATE_HOME": str(folder), "HSMCTL_CONFIG": str(folder / "config.toml"), **(environ or {})}

    def connect(settings: Settings, _: object) -> Connection:
        if "setup" in arguments:  # it makes its own context
            return world.hsmctl(settings.context, folder=folder)
        return world.hsmctl(context, folder=folder)

    with redirect_stdout(stdout), redirect_stderr(stderr):
        code = run(arguments, connect, variables, age=age)
    ran = Ran(code, stdout.getvalue(), stderr.getvalue())
    if code:
        _LOG.info("exit code %d, with this standard error:\n%s", code, ran.err)
    return ran
