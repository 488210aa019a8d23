"""Whether new keys are on every HSM of a cluster that PKCS#11 shows as one token.

That token lists a key as soon as one HSM has it. The evidence is the coverage that cloudhsm-cli reports, and only if
its host is connected to every HSM that AWS lists as ACTIVE or DEGRADED.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.alarm import time_limit_error
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import FanOut
from hsmctl.base.marks import Mark
from hsmctl.base.pem import from_hex
from hsmctl.base.settings.hints import ADD_CLIENT, set_token_cluster
from hsmctl.base.text_format import counted
from hsmctl.connection import Connection, Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, INCONSISTENT, Role
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Identity, text
from hsmctl.token.rules.key_availability import with_likely_cause
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession
    from hsmctl.host.io.console_chooser import ConsoleChooser

_logger = logging.getLogger(__name__)
_POLL_SECONDS = 1.0
_ANSWER_SECONDS = 15.0
"""Time for cloudhsm-cli's last answer after the waiting time."""
_CLOSING_SECONDS = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Coverage:
    """What is known about keys on the HSMs behind one token."""

    everywhere: bool | None
    """Whether every ACTIVE HSM has them; null if unknown."""
    says: str
    fix: str = ""
    asked: bool = True
    """False if the context names no cluster or no client host to ask."""

    @property
    def line(self) -> str:
        """The result with its mark and the next step."""
        mark = {True: Mark.REPORTED, False: Mark.BAD, None: Mark.UNPROVEN}[self.everywhere]
        line = f"{mark.glyph} {self.says}"
        if self.fix:
            line += f"\n  {self.fix}"
        return line


class KeyCoverage(Service):
    """Asks cloudhsm-cli what PKCS#11 does not show of keys."""

    def wait(self, replicas: Sequence[Replica], keys: Sequence[Identity], deadline: float) -> Coverage | None:
        """Wait until every HSM behind these tokens has the keys; None if the tokens hide no HSMs."""
        with closing(self.watch(replicas)) as watch:
            return watch.wait(keys, deadline)

    def watch(self, replicas: Sequence[Replica]) -> CoverageWatch:
        """Start what `wait` needs, while the keys are still being created."""
        return CoverageWatch(self.connection, replicas)

    def without_quorum(self, replica: Replica, login: Login, keys: Iterable[Identity]) -> frozenset[Identity]:
        """Those of the keys whose use needs no approval, as cloudhsm-cli reports; none if it cannot be asked."""
        if not replica.cluster_id or not self.connection.host_names(replica.cluster_id):
            return frozenset()
        try:
            with (
                self.connection.console.open(replica.cluster_id) as console,
                console.login(login, Role.CRYPTO_USER) as session,
            ):
                reported, _ = session.keys()
        except HsmctlError as error:
            _logger.warning("quorum values of keys were not read: %s", error)
            return frozenset()
        without_quorum = {(key.object_class, key.label) for key in reported if key.use_quorum in (0, 1)}
        # A label can be shared: it counts only if none of its keys needs an approval.
        without_quorum -= {(key.object_class, key.label) for key in reported if key.use_quorum not in (0, 1)}
        return frozenset(key for key in keys if (key.object_class, text(key.label)) in without_quorum)


class CoverageWatch:
    """One question about new keys. cloudhsm-cli is started and logged in by a thread, beside the work on the token."""

    def __init__(self, connection: Connection, replicas: Sequence[Replica]) -> None:
        self._connection = connection
        self._may_log_in = threading.Event()
        self._is_asked = threading.Event()
        self._keys: Sequence[Identity] = ()
        self._deadline = 0.0
        self._is_closed = False
        self._without_asking: Coverage | None = None
        self._thread: FanOut[str, Coverage | None] | None = None
        cluster_tokens = [replica for replica in replicas if replica.cluster_id or "cloudhsm" in replica.address]
        if not cluster_tokens or any(replica.is_single_hsm for replica in replicas):
            return
        replica = cluster_tokens[0]
        if not replica.cluster_id:
            why = f"{replica.name} shows a cluster as one token"
            self._without_asking = _unknown(why, set_token_cluster(replica.name), asked=False)
        elif not connection.host_names(replica.cluster_id):
            self._without_asking = _unknown(f"PKCS#11 shows {replica.cluster_id} as one token", ADD_CLIENT, asked=False)
        else:
            ask = partial(self._ask, connection.console, connection.login(replica))
            self._thread = FanOut([replica.cluster_id], ask, connection.clock)

    def log_in(self) -> None:
        """Let cloudhsm-cli log in. It waits for the token to accept the password, which tells more about a refusal."""
        self._may_log_in.set()

    def wait(self, keys: Sequence[Identity], deadline: float) -> Coverage | None:
        """Wait until every HSM behind the tokens has the keys; None if the tokens hide no HSMs."""
        if self._thread is None:
            return self._without_asking
        self._keys = keys
        self._deadline = deadline
        self.log_in()
        self._is_asked.set()
        until = max(deadline, self._connection.clock.monotonic()) + _ANSWER_SECONDS
        _, outcome = next(self._thread.outcomes(until), (0, Failed(with_likely_cause(time_limit_error()))))
        if isinstance(outcome, Failed):
            return _unknown(f"{outcome.error.what}: {outcome.error.why}", outcome.error.hint)
        return outcome.value

    def close(self) -> None:
        """End the thread. A login that is under way is waited for, so that a refusal is recorded."""
        is_logging_in = self._may_log_in.is_set() and not self._is_asked.is_set()
        self._is_closed = True
        self._may_log_in.set()
        self._is_asked.set()
        if self._thread and is_logging_in:
            next(self._thread.outcomes(self._connection.clock.monotonic() + _CLOSING_SECONDS), None)

    def _ask(self, chooser: ConsoleChooser, login: Login, cluster_id: str) -> Coverage | None:
        with chooser.open(cluster_id) as console:
            console.hsms()  # this starts cloudhsm-cli
            if not self._goes_on_after(self._may_log_in):
                return None
            with console.login(login, Role.CRYPTO_USER) as session:
                if not self._goes_on_after(self._is_asked):
                    return None
                return self._reported(session, cluster_id, console.host)

    def _goes_on_after(self, event: threading.Event) -> bool:
        event.wait()
        return not self._is_closed

    def _reported(self, session: CliSession, cluster_id: str, host: str) -> Coverage:
        clock = self._connection.clock
        check = Command("sync check", cluster=cluster_id, options={"--via": "login"})
        keys = self._keys
        while keys := _not_everywhere(session, keys, check):
            if clock.monotonic() >= self._deadline or self._is_closed:
                says = f"not on every HSM in time: cloudhsm-cli reports inconsistent coverage for {keys[0]}"
                return Coverage(everywhere=False, says=says, fix=check)
            clock.sleep(_POLL_SECONDS)
        connected = len(session.hsms())
        members = self._connection.account.anywhere(cluster_id).member_count
        if connected < members:
            why = f"{host} is connected to {connected} of {members} HSMs"
            return _unknown(why, Command("client check", host, cluster=SAME_CLUSTER))
        return Coverage(everywhere=True, says=f"on every HSM, as cloudhsm-cli reports for {counted(connected, 'HSM')}")


def reported_keys(session: CliSession, identity: Identity) -> list[ReportedKey]:
    """The keys that cloudhsm-cli lists with this class, id and label."""
    keys, _ = session.keys({"class": identity.object_class.value, **_name_filter(identity)})
    return _named(keys, identity)


def _name_filter(identity: Identity) -> dict[str, str]:
    if identity.key_id:
        return {"id": f"0x{identity.key_id.hex()}"}
    return {"label": text(identity.label)}


def _named(keys: Sequence[ReportedKey], identity: Identity) -> list[ReportedKey]:
    """Of the keys that pass its `_name_filter`, those with this identity."""
    with_label = [key for key in keys if key.label.encode(errors="surrogateescape") == identity.label]
    if identity.key_id:
        return with_label
    return [key for key in with_label if not from_hex(str(key.attributes.get("id", "")))]


def _not_everywhere(session: CliSession, identities: Sequence[Identity], fix: str) -> list[Identity]:
    """The keys that a connected HSM lacks. The halves of a pair are read together.

    Raises:
        Conflict: cloudhsm-cli does not say.
    """
    listings: dict[tuple[bytes, bytes], Sequence[ReportedKey]] = {}
    incomplete = []
    for identity in identities:
        name = (identity.key_id, identity.label)
        if name not in listings:
            listings[name], _ = session.keys(_name_filter(identity))
        of_class = [key for key in listings[name] if key.attributes.get("class") == identity.object_class]
        coverages = {key.coverage for key in _named(of_class, identity)}
        if not coverages or coverages - {FULL, INCONSISTENT}:
            raise Conflict(str(identity), "cloudhsm-cli does not report its coverage", fix)
        if coverages != {FULL}:
            incomplete.append(identity)
    return incomplete


def _unknown(why: str, fix: str, *, asked: bool = True) -> Coverage:
    return Coverage(everywhere=None, says=f"replication to each HSM was not checked: {why}", fix=fix, asked=asked)
