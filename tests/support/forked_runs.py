"""Runs commands and labs for the slow tests. Each command is a child of this process, which has imported hsmctl."""

import atexit
import json
import logging
import os
import pty
import re
import select
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import termios
import time
import warnings
from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import chdir, contextmanager
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from recorded import server
from support.unavailable import Unavailable

ANY = range(-64, 256)
"""Accepts every exit code."""
KILLED = -signal.SIGKILL
CLIENT = Path("lab/client/opt/cloudhsm")
"""The CloudHSM client of the lab's client host."""
_SECONDS = 900
"""The usual time limit of a child."""
_LOG = logging.getLogger(__name__)
_LOG.setLevel(logging.INFO)  # pytest shows the commands of a test that fails
preload = cache(server.preload)


@dataclass(frozen=True)
class Ended:
    """The result of a child; a negative code is the signal that killed it. What a terminal showed is in `out`."""

    code: int
    out: str
    err: str
    seconds: float
    cpu: float
    mebibytes: float

    @property
    def text(self) -> str:
        return self.out + self.err


@dataclass(frozen=True)
class Operator:
    """Answers questions at a terminal."""

    passwords: Mapping[str, str]
    """The passwords, by the end of the question."""
    confirms: bool = False
    quits_at: str = ""
    """Leaves the terminal UI when it shows this text."""
    replies: Mapping[str, str] = field(default_factory=dict)
    """The answers to other questions, by a regular expression for the whole question."""

    def answer(self, line: str, *, hidden: bool) -> str | None:
        if hidden:
            return next((typed for end, typed in self.passwords.items() if line.endswith(f"{end}: ")), None)
        for question, reply in self.replies.items():
            if re.fullmatch(question, line.rpartition("\x1b[K")[2]):
                return reply
        asked = re.search(r"Type (\S+) to \w+: $", line)
        return asked[1] if asked and self.confirms else None


def hsmctl(
    line: str,
    codes: Container[int] = (0,),
    says: str = "",
    *,
    operator: Operator | None = None,
    prepare: Callable[[], object] = lambda: None,
    seconds: float = _SECONDS,
) -> Ended:
    """Run a command line, at a terminal if there is an operator. `prepare` runs first, in the command's process."""

    def work() -> int:
        prepare()
        server.run(shlex.split(line))

    preload()
    ended = start(work, operator, seconds)()
    _LOG.info("hsmctl %s\n%sexit %d after %.1f s", line, ended.text[-2000:], ended.code, ended.seconds)
    assert ended.code in codes, f"hsmctl {line}: exit {ended.code}\n{ended.text}"
    assert says in ended.text, f"hsmctl {line} does not say '{says}'\n{ended.text}"
    return ended


def data(line: str, query: str = "@", codes: Container[int] = (0,), **how):
    """A part of the data that a command prints."""
    ended = hsmctl(f"{line} --query {shlex.quote(query)}", codes, **how)
    assert ended.out, f"hsmctl {line}: {ended.err}"
    return json.loads(ended.out)


def shell(
    line: str, codes: Container[int] = (0,), stdin: str = "", seconds: float = _SECONDS, **variables: str
) -> subprocess.CompletedProcess:
    """Run other programs than hsmctl."""
    options = {"env": os.environ | variables, "input": stdin, "timeout": seconds, "errors": "replace"}
    ended = subprocess.run(line, shell=True, capture_output=True, check=False, **options)
    assert ended.returncode in codes, f"{line}: exit {ended.returncode}\n{ended.stdout}{ended.stderr}"
    return ended


def require(program: str, package: str) -> None:
    if not shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin:/sbin"):
        raise Unavailable(f"{program} is not installed (apt-get install {package})")


def start(work: Callable[[], int], operator: Operator | None = None, seconds: float = _SECONDS) -> Callable[[], Ended]:
    """Start work in a child; the returned function waits for it."""
    out, err, began = tempfile.TemporaryFile(), tempfile.TemporaryFile(), time.monotonic()  # noqa: SIM115
    master, slave = pty.openpty()
    sys.stdout.flush()
    if not (child := os.fork()):
        try:
            if operator:
                os.login_tty(slave)
            else:
                for number, stream in enumerate((os.open(os.devnull, os.O_RDONLY), out.fileno(), err.fileno())):
                    os.dup2(stream, number)
            _leave_pytest()
            os._exit(work())
        finally:
            sys.excepthook(*sys.exc_info())
            os._exit(70)

    def wait() -> Ended:
        try:
            shown = _watch(child, master, operator, began + seconds)
        except BaseException:
            out.close()  # or a later test fails with a ResourceWarning
            err.close()
            raise
        finally:
            os.kill(child, signal.SIGKILL)  # only a child that timed out or was interrupted is still running
            _, status, used = os.wait4(child, 0)
            os.close(master)
            os.close(slave)
        figures = time.monotonic() - began, used.ru_utime + used.ru_stime, used.ru_maxrss / 1024
        return Ended(os.waitstatus_to_exitcode(status), server.text(out) + shown, server.text(err), *figures)

    return wait


def _leave_pytest() -> None:
    """Give a child the streams and the handlers of a new program."""
    sys.stdin = open(0, closefd=False)  # noqa: SIM115
    sys.stdout, sys.stderr = (open(number, "w", 1, "utf-8", closefd=False) for number in (1, 2))  # noqa: SIM115
    atexit._clear()
    logging.root.handlers.clear()
    warnings.resetwarnings()
    for category in (DeprecationWarning, ResourceWarning):
        warnings.simplefilter("ignore", category)


def _watch(child: int, terminal: int, operator: Operator | None, deadline: float) -> str:
    """Answer questions until the child has ended; returns what the terminal showed."""
    shown, process = b"", server.pidfd_open(child)
    has_quit = False
    try:
        while terminal in (ready := select.select([terminal, process], [], [], max(0, deadline - time.monotonic()))[0]):
            assert time.monotonic() < deadline, f"timed out\n{shown[-4000:].decode(errors='replace')}"
            shown += os.read(terminal, 65536)
            if operator and operator.quits_at and b"\x1b[?1049h" in shown:  # the terminal UI has the screen
                if not has_quit and operator.quits_at.encode() in shown:
                    os.write(terminal, b"q")
                    has_quit = True
                continue
            line = shown.rpartition(b"\n")[2].decode(errors="replace")
            hidden = not termios.tcgetattr(terminal)[3] & termios.ECHO
            if operator and (typed := operator.answer(line, hidden=hidden)) is not None:
                os.write(terminal, f"{typed}\n".encode())
    finally:
        os.close(process)
    text = shown.decode(errors="replace").replace("\r\n", "\n")
    assert ready, f"timed out\n{text}"
    return text


@contextmanager
def own_folder() -> Iterator[Path]:
    """A temporary folder as the current one and as home, with the state, the configuration and the lab."""
    before = dict(os.environ)
    with tempfile.TemporaryDirectory(prefix="hsmctl-") as folder, chdir(folder):
        for name in before:
            if name.startswith(("AWS_", "HSMCTL_", "XDG_")):
                del os.environ[name]
        paths = {"HSMCTL_LAB_HOME": "lab", "HSMCTL_STATE_HOME": "state", "HSMCTL_CONFIG": "config.toml"}
        os.environ.update({name: f"{folder}/{path}" for name, path in paths.items()}, HOME=folder, NO_COLOR="1")
        os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_ENDPOINT_URL="http://127.0.0.1:1")
        os.environ["PATH"] = f"{Path(sys.executable).parent}:{before['PATH']}"
        try:
            yield Path(folder)
        finally:
            os.environ.clear()
            os.environ.update(before)


@contextmanager
def own_lab(options: str) -> Iterator[Path]:
    """The same with a lab, started with these options of `lab up`; hsmctl and AWS's clients use it."""
    with own_folder() as folder:
        try:
            hsmctl(f"lab up {options}")
            os.environ.update(data("lab status", "env"))
            yield folder
        finally:
            hsmctl("lab reset --yes")
