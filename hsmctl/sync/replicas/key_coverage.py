"""Finds out whether newly created keys have reached every HSM of a cluster.

PKCS#11 shows a cluster as one token, which lists a key as soon as one HSM has it. Only cloudhsm-cli on a client host
reports a key's coverage: `full` if every connected HSM has the key, else `inconsistent`. So `full` counts only if that
host is connected to every HSM that AWS lists as ACTIVE or DEGRADED. `sync canary` and the commands that create keys
show the resulting `KeyPresence`.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.pem import from_hex
from hsmctl.base.settings.hints import ADD_CLIENT, set_token_cluster
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import end_of_limit
from hsmctl.cluster.silent_hsms import SilentHsms
from hsmctl.connection import Connection, Service
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, INCONSISTENT, Role
from hsmctl.sync.replicas.background_session import BackgroundSession
from hsmctl.sync.rules.replicas.key_presence import KeyPresence
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Identity, ObjectClass, text
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_logger = logging.getLogger(__name__)
_POLL_SECONDS = 1.0
_LAST_ANSWER_SECONDS = 15.0
"""How long past the time limit a pending answer is awaited. The key exists by then, so it is worth it."""


class KeyCoverage(Service):
    """Asks cloudhsm-cli for facts about keys that PKCS#11 does not show: their coverage and their quorum."""

    def wait(self, replicas: Sequence[Replica], keys: Sequence[Identity], deadline: float) -> KeyPresence | None:
        """Wait until every HSM behind these tokens has the keys, at most until the monotonic `deadline`.

        Return None if no token stands for a cluster, so that there is nothing more to check.
        """
        with closing(self.watch(replicas)) as watch:
            return watch.ask(keys, deadline)()

    def watch(self, replicas: Sequence[Replica]) -> CoverageWatch:
        """Start cloudhsm-cli in the background while keys are being created. The caller closes the watch."""
        return CoverageWatch(self.connection, replicas)

    def keys_without_quorum(self, replica: Replica, login: Login, keys: Iterable[Identity]) -> frozenset[Identity]:
        """Return those of the keys whose use needs no approval; none if cloudhsm-cli cannot be asked."""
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
        # `use_quorum` is the number of approvals that a use needs: 0 and 1 mean none, None is unknown.
        without_quorum = {(key.object_class, key.label) for key in reported if key.use_quorum in (0, 1)}
        # A label can be shared: it counts only if none of its keys needs an approval.
        without_quorum -= {(key.object_class, key.label) for key in reported if key.use_quorum not in (0, 1)}
        return frozenset(key for key in keys if (key.object_class, text(key.label)) in without_quorum)


class CoverageWatch:
    """Polls the coverage of new keys, in a cloudhsm-cli session that starts while they are being created."""

    def __init__(self, connection: Connection, replicas: Sequence[Replica]) -> None:
        """Start the session, if there is something to ask and a client host to ask it."""
        self._connection = connection
        self._without_asking: KeyPresence | None = None
        self.session: BackgroundSession | None = None
        cluster_tokens = [replica for replica in replicas if replica.cluster_id or "cloudhsm" in replica.address]
        if not cluster_tokens or any(replica.is_single_hsm for replica in replicas):
            return
        replica = cluster_tokens[0]
        if not replica.cluster_id:
            why = f"{replica.name} shows a cluster as one token"
            self._without_asking = _unknown_coverage(why, set_token_cluster(replica.name), asked=False)
        elif not connection.host_names(replica.cluster_id):
            self._without_asking = _unknown_coverage(
                f"PKCS#11 shows {replica.cluster_id} as one token", ADD_CLIENT, asked=False
            )
        else:
            self.session = BackgroundSession(connection, replica)

    def ask(self, keys: Sequence[Identity], deadline: float) -> Callable[[], KeyPresence | None]:
        """Start to poll until every HSM has the keys, and return a function that waits for the result.

        Polling ends at the monotonic `deadline`. The function waits longer for an answer that is on its way: until
        `_LAST_ANSWER_SECONDS` after the later of `deadline` and the end of the command's time limit.

        Its result is None if no token stands for a cluster. An error is not raised, but gives the result "unknown".
        """
        if self.session is None:
            return lambda: self._without_asking
        until = max(deadline, end_of_limit(self._connection.clock)) + _LAST_ANSWER_SECONDS
        answer = self.session.ask(partial(self._poll, self.session, keys, deadline), until)

        def coverage() -> KeyPresence:
            try:
                return answer()
            except HsmctlError as error:
                return _unknown_coverage(f"{error.what}: {error.why}", error.hint)

        return coverage

    def close(self) -> None:
        """End the session."""
        if self.session:
            self.session.close()

    def _poll(
        self, background: BackgroundSession, keys: Sequence[Identity], deadline: float, session: CliSession
    ) -> KeyPresence:
        """Poll the keys' coverage until it is full, and then check that the host is connected to every HSM."""
        cluster_id = background.cluster_id
        host = background.host
        clock = self._connection.clock
        check = Command("sync check", cluster=cluster_id, options={"--via": "login"})
        while keys := _keys_not_on_every_hsm(session, keys, check):
            if clock.monotonic() >= deadline or background.is_closed:
                says = f"not on every HSM in time: cloudhsm-cli reports inconsistent coverage for {keys[0]}"
                return KeyPresence(everywhere=False, says=says, fix=check)
            clock.sleep(_POLL_SECONDS)
        connected = len(session.hsms())
        cluster = self._connection.account.find_in_any_region(cluster_id)
        if connected < cluster.member_count:
            why = self._connection.use(SilentHsms).shortfall(cluster, host, connected)
            return _unknown_coverage(why, Command("client check", host, cluster=SAME_CLUSTER))
        return KeyPresence(
            everywhere=True, says=f"on every HSM, as cloudhsm-cli reports for {pluralize(connected, 'HSM')}"
        )


def reported_keys(session: CliSession, identity: Identity, check_value: bytes = b"") -> list[ReportedKey]:
    """Return the keys that cloudhsm-cli lists with this class, id and label.

    Args:
        check_value: Narrows the search if neither id nor label can.
    """
    key_filter = _name_filter(identity)
    if check_value and not key_filter:
        key_filter = {"check-value": f"0x{check_value.hex()}"}
    keys, _ = session.keys({"class": identity.object_class.value, **key_filter})
    return _keys_with_identity(keys, identity)


def _name_filter(identity: Identity) -> dict[str, str]:
    """Return the cloudhsm-cli filter that finds a key by its id, or else by its label; empty if neither can."""
    if identity.key_id:
        return {"id": f"0x{identity.key_id.hex()}"}
    with suppress(UsageError):
        return {"label": cli_label(identity.label)}
    return {}


def _keys_with_identity(keys: Sequence[ReportedKey], identity: Identity) -> list[ReportedKey]:
    """Return the keys with this identity, among those that pass its `_name_filter`.

    An identity without an id matches only keys that have none. A label about which the HSMs disagree may be any.
    """
    with_label = [
        key for key in keys if key.label.encode(errors="surrogateescape") == identity.label or "label" in key.differing
    ]
    if identity.key_id:
        return with_label
    return [key for key in with_label if not from_hex(str(key.attributes.get("id", "")))]


def _keys_not_on_every_hsm(session: CliSession, identities: Sequence[Identity], fix: str) -> list[Identity]:
    """Return the keys that a connected HSM lacks. The halves of a pair are read together.

    Raises:
        Conflict: cloudhsm-cli does not say.
    """
    listings: dict[tuple[bytes, bytes], Sequence[ReportedKey]] = {}
    incomplete = []
    for identity in identities:
        if identity.object_class is ObjectClass.CERTIFICATE:  # `sync check` cannot tell either
            raise Conflict(str(identity), "cloudhsm-cli does not list certificates")
        name = (identity.key_id, identity.label)
        if name not in listings:
            listings[name], _ = session.keys(_name_filter(identity))
        of_class = [key for key in listings[name] if key.attributes.get("class") == identity.object_class]
        coverages = {key.coverage for key in _keys_with_identity(of_class, identity)}
        if not coverages or coverages - {FULL, INCONSISTENT}:
            raise Conflict(str(identity), "cloudhsm-cli does not report its coverage", fix)
        if coverages != {FULL}:
            incomplete.append(identity)
    return incomplete


def _unknown_coverage(why: str, fix: str, *, asked: bool = True) -> KeyPresence:
    return KeyPresence(everywhere=None, says=f"replication to each HSM was not checked: {why}", fix=fix, asked=asked)
