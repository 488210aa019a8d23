"""Opens cloudhsm-cli on a client host that serves the cluster. Every reader of users, keys and policies starts here."""

from __future__ import annotations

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
from hsmctl.host.rules.serving import NotServing, SkippedHost, not_served, serving


@dataclass(slots=True)
class _SharedConsole:
    """A console that the first of several readers opens."""

    resources: ExitStack
    opening: threading.Lock = field(default_factory=threading.Lock)
    console: CliConsole | None = None


_SHARED: ContextVar[Mapping[str, _SharedConsole]] = ContextVar("shared_consoles")
"""By cluster id. Threads that the work starts inherit it; other work, as in the terminal UI, does not."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleChooser:
    """The client hosts with cloudhsm-cli."""

    consoles: CliConsoles
    account: Account
    choice: HostChoice
    host_names: Callable[[str], Sequence[str]]
    """The hosts that the context gives a cluster, by its id."""

    @contextmanager
    def open(
        self, cluster_id: str, host: str | None = None, config: str = "", skipped: list[SkippedHost] | None = None
    ) -> Iterator[CliConsole]:
        """Open cloudhsm-cli on this host, or on the first host of the context that serves and reaches the cluster.

        `config` is a file on the host that replaces its configuration. An empty `cluster_id`, that of a token which
        names no cluster, means the only cluster. The hosts that were tried in vain are added to `skipped`.

        Raises:
            NotServed: the hosts that answered are not configured for the cluster.
            Conflict: the context has no client host, or the host has no cloudhsm-cli.
            Unreachable: no host answered or reached the HSMs, or it trusts another CA.
            Denied: a host key or an SSH login was refused, and no other host serves the cluster.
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
        """Let the reads in this context use one console, which saves the seconds that cloudhsm-cli needs to start."""
        outer = _SHARED.get({})
        with ExitStack() as resources:
            before = _SHARED.set({cluster_id: _SharedConsole(resources), **outer})
            resources.callback(_SHARED.reset, before)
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
        cluster_id = cluster_id or self.account.only(None).cluster_id
        cluster, clusters = self.account.with_neighbors(cluster_id)

        def prepare(name: str, resources: ExitStack) -> Callable[[], CliConsole]:
            console = resources.enter_context(self.consoles.open(name, cluster_id, config))
            verdict = serving(console.configuration(), cluster, clusters)
            if not verdict.serves:
                raise NotServing(name, verdict.why, verdict=verdict)
            check_trusted_ca(name, console.trusted_ca(), cluster)
            return partial(connect, console)

        def connect(console: CliConsole) -> CliConsole:
            if len(names) > 1:  # without a choice, the first command shows it
                console.users()
            return console

        search = HostSearch(
            cluster_id=cluster_id, hosts=names, prepare=prepare, none_serves=partial(_join_errors, cluster)
        )
        with ExitStack() as stack:
            yield self.choice.start(search, stack, skipped)

    def speaker(self, cluster_id: str) -> str:
        """Name the host that `open` chooses; raises its errors."""
        with self.open(cluster_id) as console:
            return console.host

    def serving_host(self, cluster_id: str) -> str:
        """Name a host as `speaker` does, for work that must go on if no host reaches the cluster's HSMs."""
        try:
            return self.speaker(cluster_id)
        except Unreachable:
            for host in self.host_names(cluster_id):
                with suppress(Unreachable, Conflict, Denied), self.open(cluster_id, host):
                    return host
            raise


def _join_errors(cluster: Cluster, errors: Mapping[str, HsmctlError]) -> HsmctlError:
    """Return one error for hosts that do not serve the cluster or could not be read."""
    verdicts = {
        name: error.verdict for name, error in errors.items() if isinstance(error, NotServing) and error.verdict
    }
    unread = {name: error for name, error in errors.items() if name not in verdicts}
    if not verdicts:
        return list(unread.values())[-1]
    refusal = not_served(cluster, list(verdicts.items()))
    if not unread:
        return refusal
    # A host that did not answer may be the one that serves the cluster.
    reasons = [refusal.why, *(f"{name} could not be asked ({error})" for name, error in unread.items())]
    return Unreachable(f"cannot read {cluster.cluster_id}", "; ".join(reasons), next(iter(unread.values())).hint)
