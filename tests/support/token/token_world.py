"""A SoftHSM token with an agent that can have faults, in a child process or behind TLS."""

import os
import subprocess
import sys
import time
from contextlib import AbstractContextManager
from datetime import UTC, datetime
from pathlib import Path

from support.net.tls_files import Authority
from support.token.other_tokens import PIN, Entry
from support.token.softhsm_token import LABEL, MODULE, PASSWORD, USER

from hsmctl.base.secret import Secret
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.token.io.agent_tokens import Token, Tokens
from hsmctl.token.login import Login
from hsmctl.token.replicas import token_replicas
from hsmctl.token.rules.replica import Replica

PEER = str(Path(__file__).parent / "agent_peer.py")
NOW = datetime(2026, 1, 2, tzinfo=UTC)
LOGIN = Login(USER, Secret(PASSWORD))
OTHER = Login("", Secret(PIN))
PATIENCE = 30.0


class FixedClock:
    """A clock that stands still."""

    def now(self) -> datetime:
        return NOW

    def monotonic(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        raise AssertionError(f"slept for {seconds} s")


class World:
    """A SoftHSM token and an agent with a selectable mode."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._logins = Path(os.environ["PEER_LOGINS"])

    def open(self, mode: str = "", login: Login = LOGIN, seconds: float = PATIENCE) -> AbstractContextManager[Token]:
        """Open a conversation with an agent, in a mode of peer.py."""
        raise NotImplementedError

    def logins(self) -> int:
        return len(self._logins.read_text().splitlines())


class ModuleWorld(World):
    """The agent runs in a child process."""

    def open(self, mode: str = "", login: Login = LOGIN, seconds: float = PATIENCE) -> AbstractContextManager[Token]:
        locks = self.folder / "locks"
        tokens = (
            Tokens(FixedClock(), locks, command=(sys.executable, PEER, mode), grace=0.2)
            if mode
            else Tokens(FixedClock(), locks)
        )
        return tokens.open(module_replica(), login, time.monotonic() + seconds)


class ProxyWorld(World):
    """Like ModuleWorld, through p11-kit, which creates a new module for each C_GetFunctionList."""

    def open(self, mode: str = "", login: Login = LOGIN, seconds: float = PATIENCE) -> AbstractContextManager[Token]:
        (proxy,) = Path("/usr/lib").glob("*/p11-kit-proxy.so")
        replica = module_replica(module=str(proxy))
        return Tokens(FixedClock(), self.folder / "locks").open(replica, login, time.monotonic() + seconds)


class OtherWorld(World):
    """A token of another vendor, from its entry in a context."""

    def __init__(self, folder: Path, entry: Entry) -> None:
        super().__init__(folder)
        self.entry = TokenEntry(name="other", **entry)

    def open(self, mode: str = "", login: Login = OTHER, seconds: float = PATIENCE) -> AbstractContextManager[Token]:
        (replica,) = token_replicas(Context(name="t", tokens=(self.entry,)))
        return Tokens(FixedClock(), self.folder / "locks").open(replica, login, time.monotonic() + seconds)


class NodeWorld(World):
    """The agent listens on a port, like a lab HSM."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.authority = Authority(folder, "customer-ca")
        self._certificates = [str(Authority(folder, "aws").issue("outer")), str(self.authority.issue("hsm"))]
        self._peer: subprocess.Popen[str] | None = None

    def open(self, mode: str = "", login: Login = LOGIN, seconds: float = PATIENCE) -> AbstractContextManager[Token]:
        tokens = Tokens(FixedClock(), self.folder / "locks", self.authority.path)
        return tokens.open(self.replica(mode), login, time.monotonic() + seconds)

    def replica(self, mode: str = "") -> Replica:
        """Start a new agent and end the previous one: two processes would destroy a SoftHSM token."""
        self.end()
        self._peer = subprocess.Popen(
            [sys.executable, PEER, mode, MODULE, "", *self._certificates], stdout=subprocess.PIPE, text=True
        )
        assert self._peer.stdout
        return Replica(name="hsm-1", address=f"tls:127.0.0.1:{self._peer.stdout.readline().strip()}")

    def end(self) -> None:
        peer, self._peer = self._peer, None
        if peer:
            peer.kill()
            peer.communicate()


def module_replica(token: str = f"token={LABEL}", module: str = MODULE) -> Replica:
    return Replica(name="hsm-1", cluster_id="cluster-x", address=f"module:{module}?{token}")
