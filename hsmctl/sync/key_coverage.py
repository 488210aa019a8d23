"""Whether new keys are on every HSM of a cluster that PKCS#11 shows as one token.

That token lists a key as soon as one HSM has it. The evidence is the coverage that cloudhsm-cli reports, and only if
its host is connected to every HSM that AWS lists as ACTIVE or DEGRADED.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hsmctl.base.alarm import alarm, time_limit_error
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.pem import from_hex
from hsmctl.base.settings.hints import ADD_CLIENT, set_token_cluster
from hsmctl.base.text_format import counted
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, INCONSISTENT, Role
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Identity, text
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_logger = logging.getLogger(__name__)
_POLL_SECONDS = 1.0
_ANSWER_SECONDS = 15.0
"""Time for cloudhsm-cli's last answer after the waiting time."""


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
        cluster_tokens = [replica for replica in replicas if replica.cluster_id or "cloudhsm" in replica.address]
        if not cluster_tokens or any(replica.address.startswith("tls:") for replica in replicas):
            return None
        replica = cluster_tokens[0]
        if not replica.cluster_id:
            return _unknown(
                f"{replica.name} shows a cluster as one token", set_token_cluster(replica.name), asked=False
            )
        if not self.connection.host_names(replica.cluster_id):
            return _unknown(f"PKCS#11 shows {replica.cluster_id} as one token", ADD_CLIENT, asked=False)
        try:
            with alarm(max(0.0, deadline - self.clock.monotonic()) + _ANSWER_SECONDS, time_limit_error):
                return self._reported(replica, keys, deadline)
        except HsmctlError as error:
            return _unknown(f"{error.what}: {error.why}", error.hint)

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

    def _reported(self, replica: Replica, keys: Sequence[Identity], deadline: float) -> Coverage:
        cluster_id = replica.cluster_id
        check = Command("sync check", cluster=cluster_id, options={"--via": "login"})
        with (
            self.connection.console.open(cluster_id) as console,
            console.login(self.connection.login(replica), Role.CRYPTO_USER) as session,
        ):
            while keys := [key for key in keys if not _is_full(session, key, check)]:
                if self.clock.monotonic() >= deadline:
                    says = f"not on every HSM in time: cloudhsm-cli reports inconsistent coverage for {keys[0]}"
                    return Coverage(everywhere=False, says=says, fix=check)
                self.clock.sleep(_POLL_SECONDS)
            connected = len(console.hsms())
        members = self.account.anywhere(cluster_id).member_count
        if connected < members:
            why = f"{console.host} is connected to {connected} of {members} HSMs"
            return _unknown(why, Command("client check", console.host, cluster=SAME_CLUSTER))
        return Coverage(everywhere=True, says=f"on every HSM, as cloudhsm-cli reports for {counted(connected, 'HSM')}")


def reported_keys(session: CliSession, identity: Identity) -> list[ReportedKey]:
    """The keys that cloudhsm-cli lists with this class, id and label."""
    filters = {"class": identity.object_class.value}
    if identity.key_id:
        filters["id"] = f"0x{identity.key_id.hex()}"
    else:
        filters["label"] = text(identity.label)
    keys, _ = session.keys(filters)
    with_label = [key for key in keys if key.label.encode(errors="surrogateescape") == identity.label]
    if identity.key_id:
        return with_label
    return [key for key in with_label if not from_hex(str(key.attributes.get("id", "")))]


def _is_full(session: CliSession, identity: Identity, fix: str) -> bool:
    """Whether every connected HSM has the key.

    Raises:
        Conflict: cloudhsm-cli does not say.
    """
    coverages = {key.coverage for key in reported_keys(session, identity)}
    if not coverages or coverages - {FULL, INCONSISTENT}:
        raise Conflict(str(identity), "cloudhsm-cli does not report its coverage", fix)
    return coverages == {FULL}


def _unknown(why: str, fix: str, *, asked: bool = True) -> Coverage:
    return Coverage(everywhere=None, says=f"replication to each HSM was not checked: {why}", fix=fix, asked=asked)
