"""The entry point of the token agent on a client host, where hsmctl is not installed.

The agent loads a PKCS#11 library there and answers hsmctl's requests through one SSH session; no file stays behind.
Standard input carries a header in JSON, then the agent's source code, which `boot.py` loads, then the requests as
frames. A timer ends the process if hsmctl stops waiting.

Python 3.9 and the standard library are enough to list, read and prove keys; the other operations need python-pkcs11.
"""

from __future__ import annotations

import os
import resource
import select
import signal
import threading
from collections.abc import Mapping
from functools import cache, partial
from typing import Any

from hsmctl.agent.ckr import NOT_LOADED, Refused
from hsmctl.agent.conversation import Conversation
from hsmctl.agent.frame import LAB_PLACEHOLDER, ReadExactly
from hsmctl.agent.host_python import load_package
from hsmctl.agent.inventory import Module, ModuleSession
from hsmctl.agent.listing import LISTINGS
from hsmctl.agent.module_start import answer_requests, reserve_output, start_module
from hsmctl.agent.operations import OPERATIONS
from hsmctl.agent.operations_object import WITHOUT_PACKAGE

_GRACE_SECONDS = 3.0
"""How long a call into the library may go on once nobody waits for its result."""
_hung_up = threading.Event()
_load_package_once = cache(load_package)


class _PackageMissing(Refused):
    """The operation was not begun, because python-pkcs11 cannot be used."""

    def reply(self, number: object) -> dict[str, object]:
        """Return the error reply, which says that the package is missing."""
        return {"id": number, "error": {"ckr": self.ckr, "what": self.what, "needs_package": True}}


def main(header: Mapping[str, Any], read_exactly: ReadExactly) -> None:
    """Load the library and answer requests until standard input ends.

    Args:
        header: Has the library's path in `module`, its `environment` and `parameters`, hsmctl's `version`, and the
            `seconds` that hsmctl will wait.
    """
    limit_lifetime(header["seconds"])
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    os.environ.update(header["environment"])

    def converse(module: Module) -> Conversation:
        operations = {name: partial(_run_operation, name) for name in OPERATIONS}
        return Conversation(
            module, version=header["version"], operations=operations, listings=LISTINGS, on_request=live_until_deadline
        )

    answer_requests(
        read_exactly, reserve_output(), lambda: _load_module(header["module"], header["parameters"]), converse
    )


def limit_lifetime(seconds: float) -> None:
    """End this process soon after standard input is closed, even inside a call that hangs.

    A host does not notice every lost connection, so it also ends after `seconds`, when hsmctl has stopped waiting.
    """
    signal.setitimer(signal.ITIMER_REAL, seconds + _GRACE_SECONDS)
    threading.Thread(target=_end_after_hangup, daemon=True).start()


def live_until_deadline(request: Mapping[str, Any]) -> None:
    """Reset the timer of `limit_lifetime` to a request's deadline, unless standard input is closed."""
    if not _hung_up.is_set():
        signal.setitimer(signal.ITIMER_REAL, request["deadline_ms"] / 1000 + _GRACE_SECONDS)


def _end_after_hangup() -> None:
    """Wait until standard input is closed, then set the timer that ends the process."""
    hangup = select.poll()
    hangup.register(0, getattr(select, "POLLRDHUP", select.POLLHUP))  # only Linux has the first
    hangup.poll()
    _hung_up.set()
    signal.setitimer(signal.ITIMER_REAL, _GRACE_SECONDS)


def _run_operation(name: str, module: Module, session: ModuleSession, args: Mapping[str, Any]) -> Mapping[str, object]:
    """Run an operation by its name; import python-pkcs11 first if the operation needs it.

    The description of a token does not need the package, but changes begin with it. So it is refused too, which stops a
    change early, unless the argument `only_to_show` says that no change follows.
    """
    needs_package = name not in WITHOUT_PACKAGE and not args.get("only_to_show")
    if needs_package and (reason := _load_package_once()):
        raise _PackageMissing("", reason)
    return OPERATIONS[name](module, session, args)


def _load_module(path: str, parameters: str) -> Module:
    """Load and initialize the library. Its own file serves as SoftHSM's lock, so that no file is created.

    Raises Refused if the library cannot be loaded or initialized, or is only the text file with which hsmctl's
    emulation (the lab) stands in for one.
    """
    try:
        library = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        beginning = os.pread(library, 4096, 0).decode(errors="replace")
        if beginning.startswith(LAB_PLACEHOLDER):
            raise Refused(NOT_LOADED, f"cannot load {path}: {beginning.strip()}")
        return start_module(Module(path, parameters), library)
    except OSError as error:
        raise Refused(NOT_LOADED, f"cannot load {path}: {error}") from error
