"""The agent on a client host, where hsmctl is not installed and no file is written.

Standard input carries one line of JSON that describes what follows, then the agent's source code, then frames. Python
3.9 and the standard library are enough. This agent lists keys and makes them prove themselves; it changes nothing.
"""

from __future__ import annotations

import os
import resource
import signal
from collections.abc import Mapping
from typing import Any

from hsmctl.agent.ckr import NOT_LOADED, Refused
from hsmctl.agent.conversation import Conversation
from hsmctl.agent.frame import ReadExactly
from hsmctl.agent.inventory import Module
from hsmctl.agent.listing import LISTINGS
from hsmctl.agent.module_start import answer_requests, reserve_output, start_module

BOOT = """
import json, sys, types
stdin = sys.stdin.buffer
header = json.loads(stdin.readline())
for name, size in header["sources"]:
    module = sys.modules[name] = types.ModuleType(name)
    exec(compile(stdin.read(size), name, "exec"), module.__dict__)
module.main(header, stdin.read)
"""
"""The program for `python3 -c`, the same for every host, module and user."""


def main(header: Mapping[str, Any], read_exactly: ReadExactly) -> None:
    """Answer requests until standard input ends; `header` describes the module and gives `version` and `seconds`.

    If the module hangs, the process ends after `seconds` in any case.
    """
    signal.setitimer(signal.ITIMER_REAL, header["seconds"])
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    os.environ.update(header["environment"])

    def converse(module: Module) -> Conversation:
        return Conversation(module, version=header["version"], listings=LISTINGS)

    answer_requests(read_exactly, reserve_output(), lambda: _start(header["module"], header["parameters"]), converse)


def _start(path: str, parameters: str) -> Module:
    """Load and initialize the module. The library's own file serves as the lock, because nothing is written here.

    Raises:
        Refused: The module cannot be loaded or initialized.
    """
    try:
        return start_module(Module(path, parameters), os.open(path, os.O_RDONLY | os.O_CLOEXEC))
    except OSError as error:
        raise Refused(NOT_LOADED, f"cannot load {path}: {error}") from error
