"""Intercepts the start of hsmctl's agent on a lab's client host: `python -m … LIBRARY PYTHON WORDS…`.

The lab compiles nothing, so its libcloudhsm_pkcs11.so (LIBRARY) cannot be loaded. If the agent is asked to load that
file, the stand-in in `library.py` answers instead. For every other library, the agent runs as it was sent, in the
machine's own PYTHON.
"""

import json
import os
import sys
from pathlib import Path


def main(library: str, python: str, *words: str) -> None:
    """Read the agent's header line, and run the stand-in or replace this process with the real agent.

    The header is already consumed by then, so the real agent gets it through a pipe.

    Args:
        words: Python's arguments; the last is the agent's boot code.
    """
    header_line = os.fdopen(0, "rb", buffering=0, closefd=False).readline()
    if not header_line:
        return
    header = json.loads(header_line)
    module = Path(header.get("module", ""))
    if module.exists() and module.resolve() == Path(library).resolve():
        from hsmctl.lab.client.library import stand_in

        stand_in(Path(library).parents[1], header)
        return
    header_pipe, writing_end = os.pipe()
    os.write(writing_end, header_line)
    os.set_inheritable(header_pipe, True)  # noqa: FBT003 - positional only
    *options, boot = words
    boot = boot.replace("stdin.readline()", f"open({header_pipe}).readline()")
    os.execv(python, [python, *options, boot])  # noqa: S606 - the command that the host was given


if __name__ == "__main__":
    main(*sys.argv[1:])
