"""Opens cloudhsm-cli on a client host that serves the cluster. Every reader of users, keys and policies starts here."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from hsmctl.aws.account import Account
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.host.io.cli_console import CliConsole, CliConsoles
from hsmctl.host.io.trusted_ca import check_trusted_ca
from hsmctl.host.rules.serving import Serving, SkippedHost, configure_command, not_served, serving


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleChooser:
    """The client hosts with cloudhsm-cli."""

    consoles: CliConsoles
    account: Account
    host_names: Callable[[str], Sequence[str]]
    """The hosts that the context gives a cluster, by its id."""

    @contextmanager
    def open(
        self, cluster_id: str, host: str | None = None, config: str = "", skipped: list[SkippedHost] | None = None
    ) -> Iterator[CliConsole]:
        """Open cloudhsm-cli on this host, or on the first host of the context that answers and serves the cluster.

        `config` is a file on the host that replaces its configuration. An empty `cluster_id`, that of a token which
        names no cluster, means the only cluster. The hosts that were tried in vain are added to `skipped`.

        Raises:
            NotServed: the hosts that answered are not configured for the cluster.
            Conflict: the context has no client host, or the host has no cloudhsm-cli.
            Unreachable: no host answered, or it trusts another CA.
            Denied: a host key or a login was refused. Then no other host is tried.
        """
        names = (host,) if host else self.host_names(cluster_id)
        if not names:
            raise Conflict(
                "no client host",
                "users, quorum and policies of a cluster can only be read through cloudhsm-cli",
                ADD_CLIENT,
            )
        cluster_id = cluster_id or self.account.only(None).cluster_id
        with ExitStack() as stack:
            yield self._first_serving(stack, names, cluster_id, config, [] if skipped is None else skipped)

    def speaker(self, cluster_id: str) -> str:
        """The name of the first client host that answers and serves the cluster; raises the errors of `open`."""
        with self.open(cluster_id) as console:
            return console.host

    def _first_serving(
        self, stack: ExitStack, names: Sequence[str], cluster_id: str, config: str, skipped: list[SkippedHost]
    ) -> CliConsole:
        """Open the hosts in turn. The one that serves the cluster stays open until `stack` is closed."""
        cluster, clusters = self.account.with_neighbors(cluster_id)
        not_serving: list[tuple[str, Serving]] = []
        errors_by_host: dict[str, HsmctlError] = {}
        for name in names:
            with ExitStack() as attempt:
                try:
                    console = attempt.enter_context(self.consoles.open(name, cluster_id, config))
                    verdict = serving(console.configuration(), cluster, clusters)
                    if verdict.serves:
                        check_trusted_ca(name, console.trusted_ca(), cluster)
                except (Unreachable, Conflict) as error:
                    errors_by_host[name] = error
                    skipped.append(_unread_host(name, cluster_id, error))
                    continue
                if verdict.serves:
                    stack.enter_context(attempt.pop_all())
                    return console
                not_serving.append((name, verdict))
                if not verdict.other_clusters:
                    skipped.append(_unused_host(name, cluster_id, verdict, has_other_hosts=len(names) > 1))
        if not not_serving:
            raise errors_by_host[names[-1]]
        refusal = not_served(cluster, not_serving)
        if not errors_by_host:
            raise refusal
        # A host that did not answer may be the one that serves the cluster.
        reasons = [refusal.why, *(f"{name} could not be asked ({error})" for name, error in errors_by_host.items())]
        hint = next(iter(errors_by_host.values())).hint
        raise Unreachable(f"cannot read {cluster_id}", "; ".join(reasons), hint)


def _unread_host(name: str, cluster_id: str, error: HsmctlError) -> SkippedHost:
    return SkippedHost(
        name=name,
        says=f"{name} could not be asked ({error})",
        is_broken=isinstance(error, Unreachable),
        fix=error.hint or Command("client check", name, cluster=cluster_id),
    )


def _unused_host(name: str, cluster_id: str, verdict: Serving, *, has_other_hosts: bool) -> SkippedHost:
    fix = Command("client check", name, cluster=cluster_id)
    if verdict.is_stranded:
        fix = configure_command(cluster_id, name, has_other_hosts=has_other_hosts)
    return SkippedHost(
        name=name,
        says=f"{name} {verdict.why}",
        is_stranded=verdict.is_stranded,
        is_broken=verdict.is_stranded or verdict.is_unconfigured,
        fix=fix,
    )
