"""Runs other programs, and keeps their full output in the run's private folder."""

import ctypes
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from acceptance_run.waiting import MINUTE, pauses

HSMCTL = str(Path(sys.executable).with_name("hsmctl"))
LOG = "output.log"
TIMED_OUT = 124
"""The exit code of a program that was ended after its time, as with timeout(1)."""
_PR_SET_PDEATHSIG = 1
_FOREIGN_VARIABLES = ("HSMCTL_", "CLOUDHSM_")
"""The owner's own settings must not reach the run."""


@dataclass(frozen=True, slots=True)
class Ended:
    """The result of a program."""

    code: int
    data: bytes
    errors: str

    @property
    def out(self) -> str:
        return self.data.decode(errors="replace")


class Programs:
    """Starts programs in a run's folder, which also has hsmctl's configuration and state."""

    def __init__(self, folder: Path, lock: int) -> None:
        self._folder = folder
        self._lock = lock
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(_FOREIGN_VARIABLES)}
        own = {"HSMCTL_CONFIG": str(folder / "config.toml"), "HSMCTL_STATE_HOME": str(folder / "state")}
        self._environment = inherited | own | {"HSMCTL_CONTEXT": "acceptance", "NO_COLOR": "1"}

    def run(
        self,
        command: Sequence[str],
        *,
        stdin: bytes = b"",
        seconds: float = 5 * MINUTE,
        meanwhile: Callable[[], object] = lambda: None,
        is_binary: bool = False,
    ) -> Ended:
        """Run a program, and call `meanwhile` every few seconds. Whatever ends the wait also ends the program."""
        self.log(f"\n{datetime.now(UTC):%H:%M:%S} $ {shlex.join(command)}\n")
        with subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd=self._folder,
            env=self._environment,
            pass_fds=(self._lock,),
            start_new_session=True,
            preexec_fn=_end_with_parent,
        ) as process:
            code = TIMED_OUT
            unsent: bytes | None = stdin
            out = errors = b""
            try:
                for pause in pauses(seconds):
                    try:
                        out, errors = process.communicate(unsent, timeout=pause)
                    except subprocess.TimeoutExpired as waiting:
                        out, errors = waiting.stdout or b"", waiting.stderr or b""
                        unsent = None
                    else:
                        code = process.returncode
                        break
                    meanwhile()
            finally:
                if process.returncode is None:
                    with suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)
                ended = Ended(code, out, errors.decode(errors="replace"))
                self.log(f"{'' if is_binary else ended.out}{ended.errors}exit {code}\n")
        return ended

    def log(self, text: str) -> None:
        with suppress(OSError), (self._folder / LOG).open("a") as log:
            log.write(text.replace("\0", "\n"))


def _end_with_parent() -> None:
    """Keep a command from buying HSMs after the run was killed. Other systems than Linux rely on the lock."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
