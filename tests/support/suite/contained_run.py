"""Runs a command so that nothing outlives it: `python -m support.suite.contained_run COMMAND...`.

Labs and servers leave the process that started them. This one adopts them, and kills those that are left when the
command has ended or was interrupted. It also deletes their temporary files.
"""

import ctypes
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress

from support.suite.processes import kill_descendants

_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
_ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
_GRACE_SECONDS = 10
"""The time that an interrupted command has to report."""
_MEMORY = "/dev/shm"
_NEEDED_BYTES = 4 << 30
_prctl = ctypes.CDLL(None).prctl


def main(command: list[str]) -> int:
    """Run the command and return its exit code, or 128 and the signal that interrupted the run."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)
    awaited = {number for number in _ENDING_SIGNALS if signal.getsignal(number) is not signal.SIG_IGN}
    awaited |= {signal.SIGCHLD, signal.SIGALRM}
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    with tempfile.TemporaryDirectory(prefix="", dir=_folder_in_memory(), ignore_cleanup_errors=True) as scratch:
        environment = os.environ | {"PYTEST_DEBUG_TEMPROOT": scratch}
        child = subprocess.Popen(command, env=environment, start_new_session=True, preexec_fn=_prepare_child)
        code = _wait_for(child.pid, awaited)
        with suppress(ChildProcessError):
            while True:
                kill_descendants(os.getpid())
                os.wait()
    return code


def _folder_in_memory() -> str | None:
    """Labs write thousands of small files: keep them in memory where there is room and programs may run from there."""
    if os.environ.get("TMPDIR") or not os.access(_MEMORY, os.W_OK):
        return None
    if shutil.disk_usage(_MEMORY).free < _NEEDED_BYTES or os.statvfs(_MEMORY).f_flag & os.ST_NOEXEC:
        return None
    return _MEMORY


def _prepare_child() -> None:
    """Give the command the usual signals, and Ctrl-C if this process is killed."""
    for number in _ENDING_SIGNALS:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    _prctl(_PR_SET_PDEATHSIG, signal.SIGINT)


def _wait_for(child: int, awaited: set[signal.Signals]) -> int:
    """Reap adopted processes until the child ends. A first signal reaches it as Ctrl-C; a second ends the wait."""
    interrupted_code = 0
    while True:
        ended, status = os.waitpid(-1, os.WNOHANG)
        if ended == child:
            return interrupted_code or os.waitstatus_to_exitcode(status)
        if ended:
            continue
        number = signal.sigwait(awaited)
        if number == signal.SIGCHLD:
            continue
        if interrupted_code:
            return interrupted_code
        interrupted_code = 128 + number
        os.killpg(child, signal.SIGINT)
        signal.alarm(_GRACE_SECONDS)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
