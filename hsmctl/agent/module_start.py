"""Loads a PKCS#11 library and serves requests for it; shared by the local and the remote token agent.

SoftHSM is used only while no other process on this machine is logged in to its folder, because two logins at once
destroy a SoftHSM token.

Python 3.9 and the standard library only: this file is sent to client hosts.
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
    """Load the library and answer requests until the input ends.

    If the library cannot be loaded, the first request is answered with the reason.

    Args:
        load: Loads and initializes the library.
        converse: Creates the conversation that answers the requests.
    """
    try:
        with private_configuration():
            module = load()
    except Refused as refused:
        # LOGIN_LIMIT is the maximum size in bytes of a frame before the login.
        request = read_frame(read_exactly, LOGIN_LIMIT)
        if request:
            write_frame(write, refused.reply(request.get("id")))
        return
    try:
        with suppress(SystemExit):  # raised for SIGTERM
            serve(read_exactly, write, converse(module))
        if module.is_softhsm():
            os._exit(0)  # SoftHSM has nothing to write, and C_Finalize frees objects slowly
    except (Malformed, OSError) as error:
        sys.exit(f"the conversation ended: {error}")
    finally:
        module.finalize()


@contextmanager
def private_configuration() -> Iterator[None]:
    """Point CloudHSM's library at a temporary configuration file, if hsmctl has sent a configuration.

    The file exists only inside the `with` block, in which the library must be initialized.

    Raises Refused if the file cannot be written.
    """
    # This environment variable holds the configuration's text, not a path.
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
    """Return a function that writes frames to standard output, and send all other output to standard error."""
    outgoing = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)

    def write(data: bytes) -> None:
        outgoing.write(data)
        outgoing.flush()

    return write


def start_module(module: Module, lock: int) -> Module:
    """Initialize a library and return it. For SoftHSM, hold the lock until this process ends.

    Only an initialized library reports its manufacturer, and SoftHSM reads every object when it is initialized. So if
    the lock is taken, SoftHSM is initialized twice: once to identify it, and again after waiting. Other libraries never
    wait.

    Raises Refused if the library cannot be initialized, or if it is SoftHSM and the file cannot be locked.

    Args:
        lock: The descriptor of an open file to lock.
    """
    has_lock = _acquire_lock(lock, fcntl.LOCK_NB)
    module.initialize()
    if not module.is_softhsm():
        os.close(lock)
    elif not has_lock:
        module.finalize()
        sys.stderr.write("waiting for another process that uses this SoftHSM folder\n")
        sys.stderr.flush()
        if not _acquire_lock(lock):
            raise Refused("", "cannot lock SoftHSM against a second login, which needs a local file system")
        module.initialize()
    return module


def _acquire_lock(lock: int, flags: int = 0) -> bool:
    """Lock the file exclusively, and return whether that has worked. With LOCK_NB in `flags`, do not wait."""
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | flags)
    except OSError:  # it is taken, or this is NFS, which refuses if the file is open only for reading
        return False
    return True
