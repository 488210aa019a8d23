"""What both agents do: load a module, answer requests about it, and reserve standard output for the frames.

SoftHSM is used only while no other process on this machine is logged in to its folder, because two logins at once
destroy a SoftHSM token. Python 3.9 and the standard library only: this file is sent to client hosts.
"""

from __future__ import annotations

import fcntl
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from hsmctl.agent.ckr import Refused
from hsmctl.agent.conversation import Conversation, serve
from hsmctl.agent.frame import (
    LOGIN_LIMIT,
    PRIVATE_CONFIGURATION,
    Malformed,
    ReadExactly,
    Write,
    read_frame,
    write_frame,
)
from hsmctl.agent.inventory import Module


def answer_requests(
    read_exactly: ReadExactly, write: Write, load: Callable[[], Module], converse: Callable[[Module], Conversation]
) -> None:
    """Answer requests until the input ends; if the module cannot be loaded, answer the first one with the reason."""
    try:
        with private_configuration():
            module = load()
    except Refused as refused:
        request = read_frame(read_exactly, LOGIN_LIMIT)
        if request:
            write_frame(write, refused.reply(request.get("id")))
        return
    try:
        with suppress(SystemExit):  # raised for SIGTERM
            serve(read_exactly, write, converse(module))
        if module.is_softhsm():
            os._exit(0)  # it has nothing left to write, and would only free its objects one by one
    except (Malformed, OSError) as error:
        sys.exit(f"the conversation ended: {error}")
    finally:
        module.finalize()


@contextmanager
def private_configuration() -> Iterator[None]:
    """If hsmctl has sent a configuration, name a temporary file with it while CloudHSM's library is initialized.

    Raises:
        Refused: The file cannot be written.
    """
    text = os.environ.pop(PRIVATE_CONFIGURATION, "")
    with ExitStack() as stack:
        if text:
            import tempfile  # slow to import

            try:
                file = stack.enter_context(tempfile.NamedTemporaryFile("w", prefix="hsmctl-", suffix=".cfg"))
                file.write(text)
                file.flush()
            except OSError as error:
                raise Refused("", f"cannot write a temporary configuration for the library: {error}") from error
            os.environ["CLOUDHSM_CONFIG_FILENAME"] = file.name
        yield


def reserve_output() -> Write:
    """Reserve standard output for frames; what a module prints goes to standard error."""
    outgoing = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)

    def write(data: bytes) -> None:
        outgoing.write(data)
        outgoing.flush()

    return write


def start_module(module: Module, lock: int) -> Module:
    """Initialize a module. `lock` is an open file; for SoftHSM it stays locked until this process ends.

    Only an initialized library reports its manufacturer, and SoftHSM reads every object when it is initialized. If the
    lock is free, the library is initialized once; otherwise once to check, and again after waiting. Other libraries
    never wait.

    Raises:
        Refused: The module cannot be initialized.
    """
    held = _locked(lock, fcntl.LOCK_NB)
    module.initialize()
    if not module.is_softhsm():
        os.close(lock)
    elif not held:
        module.finalize()
        sys.stderr.write("waiting for another process that uses this SoftHSM folder\n")
        sys.stderr.flush()
        _locked(lock)
        module.initialize()
    return module


def _locked(lock: int, how: int = 0) -> bool:
    """Whether the lock was acquired."""
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | how)
    except BlockingIOError:
        return False
    return True
