"""The Pythons of stock client hosts, and the agent in one of them."""

import os
import shutil
import subprocess
import time
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from support.token.softhsm_token import MODULE

from hsmctl import __version__
from hsmctl.agent.frame import LIMIT, read_frame, write_frame
from hsmctl.base.clock import SystemClock
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.client_setup import HostClients
from hsmctl.host.io.wheel_files import download_wheels
from hsmctl.token.io.address import ModuleAddress, RemoteAddress
from hsmctl.token.io.remote_agent import open_remote

_PYENV = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"), "versions")
_PATH = os.environ["PATH"]


def old_python(version):
    """A Python of pyenv, or one on the PATH; there, pyenv also has programs that do not run."""
    python = next(_PYENV.glob(f"{version}.*/bin/python3"), None) or shutil.which(f"python{version}", path=_PATH)
    if not python or subprocess.run([python, "-V"], capture_output=True, check=False).returncode:
        pytest.skip(f"Python {version} is not installed")
    return str(python)


class StockHost:
    """This machine behind `exec`, with a home folder of its own and one Python."""

    def __init__(self, home, python):
        self.python = python
        self.hosts = HostConnections({}, commands={"stock": ("env", f"HOME={home}")})
        self.clients = HostClients(self.hosts, [ClientEntry(name="stock", python=python)], SystemClock())

    def describe(self, *wheels):
        return self.clients.python("stock", [MODULE], wheels)

    def install_pinned_wheels(self):
        assert self.describe(*download_wheels(self.describe().wheel_set)).problem == ""

    @contextmanager
    def conversation(self, softhsm_configuration):
        module = ModuleAddress(MODULE, {}, {"SOFTHSM2_CONF": str(softhsm_configuration)})
        channel = open_remote(RemoteAddress("stock", module), self.hosts.remote, time.monotonic() + 120, self.python)
        with closing(channel):
            yield _RemoteConversation(channel)


class _RemoteConversation:
    """Answers like the agent's `Conversation`."""

    version = __version__

    def __init__(self, channel):
        self._channel = channel

    def answer(self, request):
        write_frame(self._channel.write, request)
        yield (reply := read_frame(self._channel.read_exactly, LIMIT))
        while reply.get("more"):
            yield (reply := read_frame(self._channel.read_exactly, LIMIT))
