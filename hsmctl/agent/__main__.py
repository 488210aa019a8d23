"""The local token agent, `python -m hsmctl.agent MODULE [LOCK]`, which serves one PKCS#11 library to hsmctl.

A library (the module) can hang or crash, and is initialized once for each process, so hsmctl loads it in this child
process. A PIN arrives only in a frame, and core dumps are off. SIGTERM ends the process after the current call into the
module, never during it.

LOCK is a file that stays locked if the module is SoftHSM, which destroys tokens if two processes log in to the same
folder.
"""

from __future__ import annotations

import gc
import os
import resource
import signal
import sys
from types import FrameType

from hsmctl import __version__
from hsmctl.agent.conversation import Conversation
from hsmctl.agent.frame import PARAMETERS
from hsmctl.agent.inventory import Module
from hsmctl.agent.listing import LISTINGS
from hsmctl.agent.module_start import answer_requests, reserve_output, start_module
from hsmctl.agent.operations import OPERATIONS


def main(path: str, lock: str | None = None) -> None:
    """Load the library at `path`, and answer requests until standard input ends."""
    gc.freeze()  # collections during a listing would search the imported modules again and again
    signal.signal(signal.SIGTERM, _exit_on_signal)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    incoming = os.fdopen(os.dup(0), "rb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)

    def converse(module: Module) -> Conversation:
        return Conversation(module, version=__version__, operations=OPERATIONS, listings=LISTINGS)

    answer_requests(incoming.read, reserve_output(), lambda: _load_module(path, lock), converse)


def _load_module(path: str, lock: str | None) -> Module:
    """Load and initialize the module. If a call hangs, the lock is kept even after the parent has ended."""
    module = Module(path, os.environ.get(PARAMETERS, ""))
    if lock:
        return start_module(module, os.open(lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
    module.initialize()
    return module


def _exit_on_signal(_signal: int, _frame: FrameType | None) -> None:
    """Exit cleanly. Python runs this handler between two calls into the module."""
    sys.exit()


if __name__ == "__main__":
    main(*sys.argv[1:])
