"""Asks the client hosts how many HSMs they reach, as a sign of those HSMs' life. It needs no login."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from datetime import datetime
from functools import cached_property, partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import DeviceError, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import fan_out
from hsmctl.base.time_limit import seconds_left
from hsmctl.cluster.planned_changes import PlannedChanges
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.cluster.rules.staying import HostView
from hsmctl.connection import Service
from hsmctl.host.rules.skipped_hosts import is_cut_short

_ROUND: ContextVar[dict[object, HostView | None]] = ContextVar("host_views")


class HostViews(Service):
    """A host that does not answer, or has a fault of its own, is no source and raises no error."""

    @contextmanager
    def one_round(self) -> Iterator[None]:
        """Let the checks inside the `with` block share an answer, as those of a plan do."""
        reset_token = _ROUND.set({})
        try:
            yield
        finally:
            _ROUND.reset(reset_token)

    def shared(self, cluster: Cluster, expected: int) -> HostView | None:
        """Like `best`, but ask only once for a plan, or for a round of checks."""
        question = ("host view", cluster.cluster_id, cluster.hsms, expected)
        answers = _ROUND.get({})
        if question not in answers:
            answers[question] = self.account.read_once(question, partial(self.best, cluster, expected))
        return answers[question]

    def best(self, cluster: Cluster, expected: int) -> HostView | None:
        """Return the view of the sound host that reaches most HSMs; one that reaches the `expected` number will do."""
        hosts = self.connection.host_names(cluster)
        deadline = self.clock.monotonic() + seconds_left() / 2
        views = []
        for some_hosts in filter(None, (hosts[:1], hosts[1:])):
            for _, answer in fan_out(some_hosts, partial(self._ask, cluster), clock=self.clock, deadline=deadline):
                if isinstance(answer, Ok) and answer.value:
                    if answer.value.connected >= expected:
                        return answer.value
                    views.append(answer.value)
        return max(self._unblocked(cluster, views), key=lambda view: view.connected, default=None)

    def dated(self, cluster: Cluster, view: HostView) -> HostView:
        """Return the view with the time since which it has lasted, so that repeated checks await no further metric."""
        now = self.clock.now()
        first_at, last_at = self._periods.get((cluster.cluster_id, view.connected), (now, now))
        if now - last_at > SETTLED:
            first_at = now
        self._periods[cluster.cluster_id, view.connected] = (first_at, now)
        return replace(view, since=first_at)

    def open_ids(self, cluster: Cluster, view: HostView) -> frozenset[str]:
        """Return the HSMs to which a host gets a connection. One that reaches no HSM is not asked."""
        if not view.connected:
            return frozenset()
        from hsmctl.net.client_connections import ClientConnections  # slow to import

        paths = self.use(ClientConnections).paths(cluster, [view.host]).get(view.host, {})
        return frozenset(hsm_id for hsm_id, path in paths.items() if path.is_open)

    @cached_property
    def _periods(self) -> dict[tuple[str, int], tuple[datetime, datetime]]:
        """By cluster and number of connected HSMs, when a deletion first and last found that number."""
        return {}

    def _ask(self, cluster: Cluster, host: str) -> HostView | None:
        """Raise for a host that does not answer, has the wrong addresses or CA, or cannot use cloudhsm-cli."""
        from hsmctl.host.io.cli_answers import UnknownFormat  # slow to import

        with self.connection.console.open(cluster.cluster_id, host) as console:
            try:
                return HostView(host, len(console.hsms()))
            except (Unreachable, DeviceError) as error:
                if isinstance(error, UnknownFormat) or is_cut_short(error, has_time_left=seconds_left() > 0):
                    raise
            console.version(in_terminal=False)  # needs no HSM, so it fails only for a fault of the host
            entry = console.configuration().entry_for(cluster.cluster_id)
            configured = {*entry.addresses} if entry else set()
            # A client learns of the other HSMs from the first that answers, so this one has tried only those it knows.
            untried_ids = {hsm.hsm_id for hsm in cluster.active_hsms if not configured & {hsm.address, hsm.address6}}
            return None if untried_ids and not self._are_leaving(cluster, untried_ids) else HostView(host, 0)

    def _are_leaving(self, cluster: Cluster, hsm_ids: set[str]) -> bool:
        """Return whether a running change deletes these HSMs and keeps others, so that a host need not know them."""
        planned = self.use(PlannedChanges).find(cluster, self.clock.now())
        return planned is not None and not planned.is_parking and hsm_ids <= planned.leaving_ids

    def _unblocked(self, cluster: Cluster, views: Sequence[HostView]) -> list[HostView]:
        """Leave out the hosts that the network's configuration keeps from an HSM."""
        if not views:
            return []
        from hsmctl.net.client_paths import ClientPathReader  # slow to import

        blocked_hosts = self.use(ClientPathReader).blocked_clients(cluster)
        return [view for view in views if view.host not in blocked_hosts]
