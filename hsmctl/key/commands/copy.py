"""The command `key copy`."""

from collections.abc import Iterator
from dataclasses import replace

import click

from hsmctl.aws.cluster import find_cluster, is_id
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, ExitCode, UsageError
from hsmctl.base.lacking import naming_also
from hsmctl.change.rules.event import Event
from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.change import (
    ChangeOptions,
    change_result,
    changes,
    completable,
    may_break,
    run_change,
)
from hsmctl.cli.change_progress import run_with_progress
from hsmctl.cli.change_view import CHANGE
from hsmctl.cli.key_tokens import token_or_cluster, use_only_host
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, crypto_user_option, if_missing_option
from hsmctl.cli.secret_prompt import NoTerminal
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.host.rules.serving import NotServed
from hsmctl.host.rules.user import ADMIN_NAME, check_name
from hsmctl.key.commands.selection import (
    FILTER_HELP,
    KeySelection,
    apply_uri_token,
    choose_keys,
)
from hsmctl.key.commands.token_options import TokenChoice, allow_duplicate_option, token_name
from hsmctl.key.copying.copy import KeyCopy
from hsmctl.key.copying.replicate import KeyLeftOut, KeyReplication, Replication
from hsmctl.key.creating.if_missing import check_no_duplicate
from hsmctl.key.rules.copy_rules import CopyEnd
from hsmctl.token.replicas import replicas_named, with_crypto_user
from hsmctl.token.rules.key_name import KeyPart
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import no_hsm_error

_HOST_FOR_BOTH_CLUSTERS_HINT = (
    "one host must reach both clusters and be configured for both (configure-cli add-cluster); name it with --client"
)


@verb(
    "copy",
    "hsmctl key copy data-2027 --from alpha --to beta --confirm beta",
    "hsmctl key copy --filter 'app-* class:secret' --from hsm-aaaaaaaaaaa --to vault --dry-run",
    "hsmctl key copy --replicate --from cluster-a2b3c4d5e6f --to cluster-b2b3c4d5e6f",
)
@click.argument("keys", type=Completed("key"), nargs=-1, metavar="[KEY]...")
@click.option("--filter", "terms", metavar="TERMS", default="", help=FILTER_HELP)
@click.option("--from", "source", metavar="TOKEN", required=True, help="Cluster, HSM or token that holds the keys.")
@click.option("--to", "target", metavar="TOKEN", required=True, help="Cluster, HSM or token to copy to.")
@click.option("--cluster", cls=Rare, type=CLUSTER_NAME, metavar="ID", help="Cluster id or name, if one end is an HSM.")
@click.option("--replicate", is_flag=True, help="Copy to a clone of the cluster with cloudhsm-cli, users first.")
@click.option(
    "--client",
    cls=Rare,
    type=Completed("client"),
    metavar="NAME",
    help="Client host for the first end that is a cluster; with --replicate, one that is configured for both.",
)
@click.option(
    "--admin",
    cls=Rare,
    metavar="NAME",
    default=ADMIN_NAME,
    show_default=True,
    help="With --replicate: admin who replicates users, and keys of other users.",
)
@if_missing_option
@allow_duplicate_option
@crypto_user_option
@changes
@completable
@may_break
def copy_keys(
    session: Session,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    source: str,
    target: str,
    cluster: str | None,
    client: str | None,
    admin: str,
    crypto_user: str,
    *,
    replicate: bool,
    if_missing: bool,
    allow_duplicate: bool,
) -> int:
    """Copy keys to an unrelated cluster or token, or with --replicate to a clone of their cluster.

    Without --replicate, keys are always wrapped, and both sides prove that they hold the same key.
    Restrictions and public keys are copied too. Keys from an HSM are never copied to software tokens or to a lab, and
    no key is copied to a PKCS#11 token whose serial number is not set in the context.

    --replicate also copies keys that are not extractable, after the users that own or share them. The clone can be in
    another region. Without KEY or --filter it copies all keys that the clone lacks; exit 6 if some were left out.
    """
    if if_missing:
        check_no_duplicate(allow_duplicate=allow_duplicate)
    source = token_or_cluster(session, source)
    target = token_or_cluster(session, target)
    choice = TokenChoice(session=session, cluster=cluster, name=source)
    # --crypto-user applies to the source, unless that is a configured token without a cluster.
    if not any(entry.name == source and not entry.cluster for entry in session.connection.context.tokens):
        choice = replace(choice, user=crypto_user)
    # A cluster id that is not also a token's name selects that cluster.
    if is_id(source) and all(entry.name != source for entry in session.connection.context.tokens):
        choice = replace(choice, cluster=source, name=None)
    if replicate:
        with choice.explain_missing_key():
            replicated_keys = None
            if keys or terms:
                replicated_keys = choose_keys(choice, keys, terms, KeyPart.PRIVATE)
                # Called only to refuse key URIs that name another token.
                apply_uri_token(choice, replicated_keys.names)
            return _replicate(
                session,
                options,
                replicated_keys,
                (source, target),
                client,
                admin,
                crypto_user,
                allow_duplicate=allow_duplicate,
            )
    if admin != ADMIN_NAME:
        raise UsageError("cannot use --admin", "it works only with --replicate", "add --replicate")
    if options.allow_disconnected:
        raise UsageError("cannot use --allow-disconnected", "only --replicate needs it", "omit it")
    if client:
        cluster_id = next(filter(is_id, (source, target)), None)
        # `hand_over` is set when a form of the terminal UI runs the command to get its plan.
        if cluster_id is None or session.hand_over:
            why = "without --replicate, it works only on the command line and if --from or --to is a cluster"
            raise UsageError("cannot use --client", why, "leave it out")
        # Called for its effect: from here on, the cluster is reached only through this host.
        use_only_host(session, client, [Replica.implied(cluster_id)], crypto_user)
    with choice.explain_missing_key():
        selection = choose_keys(choice, keys, terms, KeyPart.HALF, twin_of=lambda *_: None, with_alias=True)
    # Called only to refuse key URIs that name another token.
    apply_uri_token(choice, selection.names)

    def plan() -> Plan | Fulfilled:
        source_end = _copy_end(session, source, cluster, crypto_user)
        target_end = _copy_end(session, target, cluster, crypto_user)
        account = ""
        if source_end.cluster_id or target_end.cluster_id:
            account = session.connection.account.caller().account
        elif crypto_user:
            raise UsageError("cannot use --crypto-user", "neither token names a cluster", "leave it out")
        with naming_also(NoTerminal, lambda: session.connection.logins.get(target_end.replica)):
            copying = selection.with_warnings(
                session.connection.use(KeyCopy).plan(
                    source_end,
                    target_end,
                    selection.names,
                    selection.pick,
                    account,
                    allow_duplicate=allow_duplicate,
                    if_missing=if_missing,
                    dry_run=options.dry_run,
                    allow_break=options.allow_break,
                )
            )
        return copying if copying.steps or copying.unmet else Fulfilled(copying, {})

    with choice.explain_missing_key(), choice.explain_quorum_errors():
        return run_change(session, options, plan)


def _replicate(
    session: Session,
    options: ChangeOptions,
    selection: KeySelection | None,
    ends: tuple[str, str],
    client: str | None,
    admin: str,
    crypto_user: str,
    *,
    allow_duplicate: bool,
) -> int:
    """Run `key copy --replicate`.

    Args:
        selection: The keys to copy; None for all keys that the clone lacks.
        ends: The values of --from and --to.
    """
    connection = session.connection

    def plan() -> Plan:
        try:
            return plan_through_host()
        except NotServed as error:  # switching the host to one cluster would take it off the other
            error.hint = _HOST_FOR_BOTH_CLUSTERS_HINT
            raise

    def plan_through_host() -> Plan:
        source, clone = (_cluster_of(session, name) for name in ends)
        host = client or connection.console.serving_host(clone)
        route = Replication(
            source=source,
            clone=clone,
            host=host,
            admin=check_name(admin),
            crypto_user=crypto_user or None,
            allow_duplicate="yes" if allow_duplicate else None,
        )
        if selection is None:
            return connection.use(KeyReplication).plan(route, None)
        return selection.with_warnings(connection.use(KeyReplication).plan(route, selection.pick, selection.names))

    def finish(finished_plan: Plan, events: Iterator[Event]) -> int:
        answer = change_result(session, run_with_progress(session, events), finished_plan)
        left_out = tuple(warning for warning in finished_plan.warnings if isinstance(warning, KeyLeftOut))
        code = ExitCode.PARTIAL if left_out else ExitCode.OK
        return session.show(CHANGE, answer, region=finished_plan.region, warnings=left_out, code=code)

    return run_change(session, options, plan, finish)


def _cluster_of(session: Session, name: str) -> str:
    """Return the id of a cluster, given by its id or name, by one of its HSMs, or by its token in the context."""
    context = session.connection.context
    name = token_name(context, name)
    for entry in context.tokens:
        if entry.name == name and not entry.cluster:
            raise UsageError(f"cannot replicate with {name}", "this token has no cluster setting", "omit --replicate")
        if entry.name == name:
            return entry.cluster
    if is_id(name):
        return name
    clusters = session.connection.account.clusters()
    for cluster in clusters:
        if any(hsm.hsm_id == name for hsm in cluster.hsms):
            return cluster.cluster_id
    return find_cluster(name, clusters).cluster_id


def _copy_end(session: Session, name: str, cluster: str | None, crypto_user: str) -> CopyEnd:
    """Resolve the value of --from or --to, `name`, to the token or HSM that the copy uses."""
    connection = session.connection
    name = token_name(connection.context, name)
    entry = next((entry for entry in connection.context.tokens if entry.name == name), None)
    if entry is not None:
        (replica,) = replicas_named(connection.replicas.tokens(), [name])
        if entry.cluster:
            replica = replace(replica, user=crypto_user)
        return CopyEnd(replica=replica, serial=entry.serial, cluster_id=entry.cluster or None)
    if not name.startswith("hsm-") and not is_id(name):
        token_names = ", ".join(entry.name for entry in connection.context.tokens) or "none"
        raise Conflict(
            f"unknown token {name}",
            f"the context has {token_names}",
            Command("token list", cluster=SAME_CLUSTER)
            + "; for an HSM or a cluster, give its id; for a cloned cluster, add --replicate",
        )
    if is_id(name):
        owning_cluster = connection.account.cluster_or_only(name)
        replicas = tuple(
            replica for replica in connection.replicas.for_keys(owning_cluster, crypto_user) if not replica.absent
        )
    else:
        owning_cluster = connection.account.cluster_or_only(cluster)
        replicas = replicas_named(connection.replicas.for_keys(owning_cluster, crypto_user), [name])
    if not replicas:
        raise no_hsm_error()
    return CopyEnd(replica=with_crypto_user(replicas, crypto_user)[0], cluster_id=owning_cluster.cluster_id)


verbs = (copy_keys,)
