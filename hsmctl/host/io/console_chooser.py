"""Opens cloudhsm-cli on a suitable client host. All code that reads users, keys or policies starts here.

A host is suitable if it serves the cluster, trusts the cluster's CA and reaches its HSMs. The candidates come from the
context, and `HostChoice` tries them in order. The result is a `CliConsole`.
"""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial

from hsmctl.aws.account import Account
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.host.host_choice import HostChoice, HostSearch
from hsmctl.host.io.cli_console import CliConsole, CliConsoles
from hsmctl.host.io.trusted_ca import check_trusted_ca
from hsmctl.host.rules.serving import NotServing, SkippedHost, judge_serving, not_served_error
from hsmctl.host.rules.skipped_hosts import naming_every_host


@dataclass(slots=True)
class _SharedConsole:
    """A console that the first of several readers opens."""

    resources: ExitStack
    opening: threading.Lock = field(default_factory=threading.Lock)
    console: CliConsole | None = None


_SHARED: ContextVar[Mapping[str, _SharedConsole]] = ContextVar("shared_consoles")
"""The shared consoles, by cluster id. Threads that are started inside `shared` inherit them; unrelated work, as in the
terminal UI, does not."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleChooser:
    """The client hosts with cloudhsm-cli."""

    consoles: CliConsoles
    """Opens cloudhsm-cli on a given host, without checking which cluster that host serves."""
    account: Account
    """Reads the clusters and the addresses of their HSMs from AWS."""
    choice: HostChoice
    """Tries the hosts in order, and reports those that it skips."""
    host_names: Callable[[str], Sequence[str]]
    """Returns the names of the hosts that the context lists for a cluster id."""

    @contextmanager
    def open(
        self, cluster_id: str, host: str | None = None, config: str = "", skipped: list[SkippedHost] | None = None
    ) -> Iterator[CliConsole]:
        """Open cloudhsm-cli on this host, or on the first one that serves and reaches the cluster.

        Raises NotServed if the hosts that answered are not configured for the cluster, and Conflict if there is no
        client host or no cloudhsm-cli. Raises Unreachable if no host answered or reached the HSMs, or the host trusts
        another CA. Raises Denied if a host key or SSH login was refused and no other host serves the cluster.

        Args:
            cluster_id: Empty, as for a token that names no cluster, means the account's only cluster.
            config: A file on the host that replaces its configuration.
            skipped: If given, the hosts that failed are added to it.
        """
        shared = _SHARED.get({}).get(cluster_id)
        if shared is None or host or config or skipped is not None:
            with self._open(cluster_id, host, config, skipped) as console:
                yield console
            return
        with shared.opening:
            if shared.console is None:
                shared.console = shared.resources.enter_context(self._open(cluster_id, None, "", None))
        yield shared.console

    @contextmanager
    def shared(self, cluster_id: str) -> Iterator[None]:
        """Let the calls of `open` inside the `with` block use one console for this cluster.

        That saves the seconds that cloudhsm-cli needs to start. Calls that pass `host`, `config` or `skipped` get their
        own. In nested blocks, the console of the outer one is used.
        """
        outer_consoles = _SHARED.get({})
        with ExitStack() as resources:
            reset_token = _SHARED.set({cluster_id: _SharedConsole(resources), **outer_consoles})
            resources.callback(_SHARED.reset, reset_token)
            yield

    @contextmanager
    def _open(
        self, cluster_id: str, host: str | None, config: str, skipped: list[SkippedHost] | None
    ) -> Iterator[CliConsole]:
        names = (host,) if host else self.host_names(cluster_id)
        if not names:
            raise Conflict(
                "no client host",
                "users, quorum and policies of a cluster can only be read through cloudhsm-cli",
                ADD_CLIENT,
            )
        cluster_id = cluster_id or self.account.cluster_or_only(None).cluster_id
        cluster, clusters = self.account.cluster_and_neighbors(cluster_id)

        def prepare(name: str, resources: ExitStack) -> Callable[[], CliConsole]:
            """Check that a host is configured for the cluster and has its CA, without contacting an HSM.

            It serves the cluster if a configured address is an HSM of this cluster, and none is an HSM of another.
            Returns the function with which `HostChoice` then connects from that host.
            """
            console = resources.enter_context(self.consoles.open(name, cluster_id, config))
            verdict = judge_serving(console.configuration(), cluster, clusters)
            if not verdict.serves:
                raise NotServing(name, verdict.why, verdict=verdict)
            check_trusted_ca(name, console.trusted_ca(), cluster)
            return partial(connect, console)

        def connect(console: CliConsole) -> CliConsole:
            if len(names) > 1:  # test that the HSMs answer; a single host needs no test
                console.users()
            return console

        search = HostSearch(
            cluster_id=cluster_id, hosts=names, prepare=prepare, none_serves=partial(_join_errors, cluster)
        )
        with ExitStack() as stack:
            yield self.choice.start(search, stack, skipped)

    def chosen_host(self, cluster_id: str) -> str:
        """Return the name of the host that `open` chooses, or raise the error of `open`."""
        with self.open(cluster_id) as console:
            return console.host

    def serving_host(self, cluster_id: str) -> str:
        """Return the host that `open` chooses, or else one that serves the cluster but cannot reach its HSMs."""
        try:
            return self.chosen_host(cluster_id)
        except Unreachable:
            for host in self.host_names(cluster_id):
                with suppress(Unreachable, Conflict, Denied), self.open(cluster_id, host):
                    return host
            raise


def _join_errors(cluster: Cluster, errors: Mapping[str, HsmctlError]) -> HsmctlError:
    """Return one error for hosts that do not serve the cluster or could not be read.

    If no configuration could be judged, it is of the kind of the last host's error. If all were judged, it is
    NotServed. If only some were, it is Unreachable.
    """
    verdicts = {
        name: error.verdict for name, error in errors.items() if isinstance(error, NotServing) and error.verdict
    }
    unread = {name: error for name, error in errors.items() if name not in verdicts}
    if not verdicts:
        return naming_every_host(cluster.cluster_id, unread, list(unread.values())[-1])
    refusal = not_served_error(cluster, list(verdicts.items()))
    if not unread:
        return refusal
    # A host that did not answer may be the one that serves the cluster.
    reasons = [refusal.why, *(f"{name} could not be asked ({error})" for name, error in unread.items())]
    return Unreachable(f"cannot read {cluster.cluster_id}", "; ".join(reasons), next(iter(unread.values())).hint)
