"""The commands that change existing keys: `key delete|disable|enable|set|rename|rotate|copy|share|unshare`.

Each command turns key names or --filter into a `_Selection`, and gives `run_change` a function that asks a service for
a `Plan`. The service lists the token's objects and calls the selection's `pick` on them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import click

from hsmctl.aws.cluster import find_cluster, is_id
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, ExitCode, NotFound, UsageError
from hsmctl.base.output_files import check_outputs
from hsmctl.change.rules.event import Event
from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.uses import absolute
from hsmctl.cli.admin_options import AdminOptions, admin_key_option
from hsmctl.cli.change import (
    OVERRIDES,
    ChangeOptions,
    change_result,
    changes,
    completable,
    run_change,
    run_with_progress,
)
from hsmctl.cli.change_view import CHANGE
from hsmctl.cli.key_tokens import token_or_cluster, use_only_host
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, crypto_user_option, if_missing_option
from hsmctl.cli.session import Session, replicas_named
from hsmctl.cli.verb import verb
from hsmctl.cluster.backups import Backups
from hsmctl.host.bundle_file import BUNDLE
from hsmctl.host.rules.key_place import normalize_key_place
from hsmctl.host.rules.serving import NotServed
from hsmctl.host.rules.user import ADMIN_NAME, check_name
from hsmctl.key.changing.change import LAST_UNWRAPPER_WAIVER, ChangeScope, ChooseKeys, KeyChange
from hsmctl.key.changing.rotate import KeyRotation
from hsmctl.key.changing.share import KeyShare
from hsmctl.key.changing.trust import TRUSTED, KeyTrust
from hsmctl.key.commands.key_filter import KeyFilter
from hsmctl.key.commands.token_options import TokenChoice, allow_duplicate_option, token_name, with_token_options
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.key.copying.copy import KeyCopy
from hsmctl.key.copying.replicate import KeyLeftOut, KeyReplication, Replication
from hsmctl.key.creating.if_missing import check_no_duplicate
from hsmctl.key.rules.copy_rules import CopyEnd
from hsmctl.key.rules.share_checks import NEEDS_APPROVALS, SharingWanted
from hsmctl.token.replicas import with_crypto_user
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName, choose
from hsmctl.token.rules.key_pairs import group_of, other_halves, with_unknown_half
from hsmctl.token.rules.key_purpose import parse_attributes
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import no_hsm_error

_OWNER_HELP = "Crypto user who owns the keys and logs in. Default: the configured one."
_FILTER_HELP = "All keys that match these terms, as in key list; they are shown first. Only id:HEX matches an id."
_LONGEST_ID = 128
"""The maximum length of an id in bytes; CloudHSM stores no certificate with a longer id."""
_HOST_FOR_BOTH_CLUSTERS_HINT = (
    "one host must reach both clusters and be configured for both (configure-cli add-cluster); name it with --client"
)
_bundle_option = click.option(
    "--bundle", cls=Rare, metavar="FILE", default="", help="File for requesting approvals, if the key has a quorum."
)
_pair_option = click.option("--pair", is_flag=True, help="Include the other half of each key pair.")


@dataclass(frozen=True, slots=True)
class _Selection:
    """The keys that a command names or filters."""

    pick: ChooseKeys
    """Selects the keys from the objects that a service finds on the token."""
    names: Sequence[KeyName]
    """The key names that the operator typed; empty if --filter is used."""
    warnings: list[str] = field(default_factory=list)
    """Filled when `pick` runs: warnings about keys that the filter could not judge, or a needless --pair."""

    def with_warnings(self, plan: Plan) -> Plan:
        return replace(plan, warnings=(*self.warnings, *plan.warnings))


def _add_key_selection(function: Callable[..., int]) -> Callable[..., int]:
    """Add the KEY arguments and the --filter option to a command."""
    click.option("--filter", "terms", metavar="TERMS", default="", help=_FILTER_HELP)(function)
    click.argument("keys", type=Completed("key"), nargs=-1, metavar="[KEY]...")(function)
    return function


@verb(
    "delete",
    "hsmctl key delete old-kek --confirm 4d5e6f",
    "hsmctl key delete tls-2025 --pair --dry-run",
    "hsmctl key delete --filter 'tmp-* class:secret age:>90d' --dry-run",
    "hsmctl key delete 'pkcs11:object=tls;type=public' --now 'it was a test' --confirm 4d5e6f",
)
@_add_key_selection
@_pair_option
@click.option(
    "--now", metavar="REASON", default="", help="Delete keys that were not disabled for 7 days; the reason is logged."
)
@click.option(LAST_UNWRAPPER_WAIVER, metavar="REASON", default="", help=OVERRIDES[LAST_UNWRAPPER_WAIVER])
@changes
@completable
@with_token_options
def delete_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    now: str,
    allow_last_unwrapper: str,
    *,
    pair: bool,
) -> int:
    """Delete keys permanently. Only a backup can restore them; the plan names the latest one."""
    selection = _choose_keys(choice, keys, terms, _resolve_for_cli, pair=pair)
    return run_change(
        session,
        options,
        lambda: selection.with_warnings(
            session.connection.use(KeyChange).plan_delete(
                _change_scope(choice, selection.names), selection.pick, waiver_reason=now, seconds=choice.seconds
            )
        ).with_waivers({LAST_UNWRAPPER_WAIVER: allow_last_unwrapper}),
    )


@verb("disable", "hsmctl key disable old-kek older-kek", "hsmctl key disable --filter 'tmp-*' --dry-run")
@_add_key_selection
@_pair_option
@_bundle_option
@changes
@completable
@with_token_options
def disable_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    bundle: str,
    *,
    pair: bool,
) -> int:
    """Disable keys, to find out what still uses them before you delete them.

    `key enable` undoes it.
    """
    selection = _choose_keys(choice, keys, terms, _resolve_for_cli, pair=pair)
    return _run_with_bundle(
        session,
        options,
        lambda: selection.with_warnings(
            session.connection.use(KeyChange).plan_disable(
                _change_scope(choice, selection.names, bundle), selection.pick, seconds=choice.seconds
            )
        ),
    )


@verb("enable", "hsmctl key enable old-kek")
@_add_key_selection
@_pair_option
@_bundle_option
@changes
@completable
@with_token_options
def enable_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    bundle: str,
    *,
    pair: bool,
) -> int:
    """Enable disabled keys again. The journal of this machine has their previous uses."""
    selection = _choose_keys(choice, keys, terms, _resolve_for_cli, pair=pair)
    return _run_with_bundle(
        session,
        options,
        lambda: selection.with_warnings(
            session.connection.use(KeyChange).plan_enable(
                _change_scope(choice, selection.names, bundle), selection.pick, seconds=choice.seconds
            )
        ),
    )


@verb(
    "set",
    "hsmctl key set data-2027 extractable=false",
    "hsmctl key set jars id=0a01 --pair",
    "hsmctl key set archive-kek trusted=true",
    rare=True,
)
@click.argument("key", type=Completed("key"))
@click.argument("attributes", nargs=-1, required=True, metavar="NAME=VALUE...")
@_pair_option
@_bundle_option
@click.option(
    "--admin", cls=Rare, metavar="NAME", default=ADMIN_NAME, show_default=True, help="Admin who sets trusted."
)
@admin_key_option
@changes
@completable
@with_token_options
def set_attributes(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    key: str,
    attributes: tuple[str, ...],
    bundle: str,
    admin: str,
    admin_key: str,
    *,
    pair: bool,
) -> int:
    """Change attributes of one key: NAME=true, NAME=false, or id=HEX.

    For a cluster this uses cloudhsm-cli on a client host. There an admin sets trusted, and the owner all others.
    """
    selection = _choose_keys(choice, (key,), "", _resolve_for_cli, pair=pair)
    id_words = [word for word in attributes if word.lower().startswith(("id=", "cka_id="))]
    settings = parse_attributes((word for word in attributes if word not in id_words), also_settable=(TRUSTED,))
    # A prefix, as in `public.verify`, never selects another key. It must fit the named key, and is then dropped.
    if pair and any("." in name for name in settings):
        raise UsageError(
            "--pair does not take the prefixes public. and private.",
            "each key of the pair gets the attributes that apply to it",
            "such as: sign=false verify=false",
        )
    if (
        any(name.startswith("public.") for name in settings)
        and selection.names[0].uri.object_class is not ObjectClass.PUBLIC
    ):
        raise UsageError(
            "cannot set public.NAME",
            "key set changes only the key that you name",
            "name the public key: 'pkcs11:object=LABEL;type=public'",
        )
    if any(name.startswith("private.") for name in settings):
        selection = replace(selection, pick=partial(_pick_no_public_key, selection.pick))
    wanted: dict[str, bool | bytes] = {attribute.rpartition(".")[2]: value for attribute, value in settings.items()}
    if id_words:
        wanted["id"] = _new_id(id_words[-1])
    if TRUSTED not in wanted:
        warn_if_typed(session, ("admin", "admin_key"), "unless trusted is set")

    def plan() -> Plan:
        """Plan the change as the key's owner or, for `trusted` on a cluster, as an admin.

        On a cluster only an admin can set `trusted`, so it cannot be combined with the owner's changes. On any other
        token it is set like every other attribute.
        """
        connection = session.connection
        scope = _change_scope(choice, selection.names, bundle)
        cluster_id = scope.replicas[0].cluster_id
        if TRUSTED not in wanted or not cluster_id:
            return connection.use(KeyChange).plan_set(scope, selection.pick, wanted, seconds=choice.seconds)
        if len(wanted) > 1 or pair:
            why = "an admin sets it for one key, and the owner sets all other attributes"
            raise UsageError("trusted cannot be combined with other attributes or --pair", why, "run key set twice")
        admin_options = AdminOptions(
            cluster=cluster_id, client=None, admin=admin, admin_key=normalize_key_place(admin_key), bundle=""
        )
        access = admin_options.access(session, cluster_id, connection.console.chosen_host(cluster_id))
        is_trusted = bool(wanted[TRUSTED])
        return connection.use(KeyTrust).plan(
            scope, selection.pick, access, is_trusted=is_trusted, seconds=choice.seconds
        )

    return _run_with_bundle(session, options, lambda: selection.with_warnings(plan()))


@verb("rename", "hsmctl key rename tls tls-2026", rare=True)
@click.argument("key", type=Completed("key"))
@click.argument("label")
@allow_duplicate_option
@_pair_option
@_bundle_option
@changes
@completable
@with_token_options
def rename_key(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    key: str,
    label: str,
    bundle: str,
    *,
    pair: bool,
    allow_duplicate: bool,
) -> int:
    """Change the label of one key. For a cluster this uses cloudhsm-cli on a client host."""
    selection = _choose_keys(choice, (key,), "", _resolve_allowing_duplicates, pair=pair)
    encoded = label.encode(errors="surrogateescape")
    return _run_with_bundle(
        session,
        options,
        lambda: selection.with_warnings(
            session.connection.use(KeyChange).plan_rename(
                _change_scope(choice, selection.names, bundle, allow_duplicate=allow_duplicate),
                selection.pick,
                encoded,
                seconds=choice.seconds,
            )
        ),
    )


@verb(
    "copy",
    "hsmctl key copy data-2027 --from alpha --to beta --confirm beta",
    "hsmctl key copy --filter 'app-* class:secret' --from hsm-aaaaaaaaaaa --to vault --dry-run",
    "hsmctl key copy --replicate --from cluster-a2b3c4d5e6f --to cluster-b2b3c4d5e6f",
)
@click.argument("keys", type=Completed("key"), nargs=-1, metavar="[KEY]...")
@click.option("--filter", "terms", metavar="TERMS", default="", help=_FILTER_HELP)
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
    Attributes and public keys are copied too. Keys from an HSM are never copied to software tokens or to a lab, and no
    key is copied to a PKCS#11 token whose serial number is not set in the context.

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
                replicated_keys = _choose_keys(choice, keys, terms, _resolve_to_private_half)
                # Called only to refuse key URIs that name another token.
                _apply_uri_token(choice, replicated_keys.names)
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
        selection = _choose_keys(choice, keys, terms)
    # Called only to refuse key URIs that name another token.
    _apply_uri_token(choice, selection.names)

    def plan() -> Plan | Fulfilled:
        source_end = _copy_end(session, source, cluster, crypto_user)
        target_end = _copy_end(session, target, cluster, crypto_user)
        account = ""
        if source_end.cluster_id or target_end.cluster_id:
            account = session.connection.account.caller().account
        elif crypto_user:
            raise UsageError("cannot use --crypto-user", "neither token names a cluster", "leave it out")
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
            )
        )
        return copying if copying.steps or copying.unmet else Fulfilled(copying, {})

    with choice.explain_missing_key(), choice.explain_quorum_errors():
        return run_change(session, options, plan)


@verb(
    "rotate",
    "hsmctl key rotate data-2026 --label data-2027",
    "hsmctl key rotate tls-2026 --label tls-2027 --disable-old --dry-run",
    "hsmctl key rotate orders-signer --rename-old orders-signer-2026",
)
@click.argument("key", type=Completed("key"))
@click.option("--label", help="Label of the new key.")
@click.option("--rename-old", metavar="LABEL", help="Give the old key this label, and the new key the old label.")
@click.option("--disable-old", is_flag=True, help="Disable the old key when every HSM has the new one.")
@allow_duplicate_option
@_bundle_option
@changes
@completable
@with_token_options
def rotate_key(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    key: str,
    label: str | None,
    rename_old: str | None,
    bundle: str,
    *,
    disable_old: bool,
    allow_duplicate: bool,
) -> int:
    """Create a new key to replace an old one. It has the same type, size and uses, and is checked on every HSM.

    On a cluster it gets the users and the quorum of the old key.

    The old key is kept for data that it still has to decrypt. If you disable it, `key enable` restores its uses.
    """
    if (label is None) == (rename_old is None):
        why = "give --label or --rename-old, but not both"
        raise UsageError(
            "cannot name the new key",
            why,
            Command("key rotate", key, cluster=SAME_CLUSTER, options={"--label": Blank("NEW")}),
        )
    if rename_old is not None and disable_old:
        why = "with --rename-old, running programs still use the old key"
        raise UsageError("--disable-old", why, "omit it, and disable the old key when they have restarted")
    name = replace(choice.key_name(key), accepts_twin=True)  # the old key is not used

    def plan() -> Plan:
        scope = _change_scope(choice, [name], bundle, allow_duplicate=allow_duplicate)
        rotation = session.connection.use(KeyRotation)
        if rename_old is not None:
            return rotation.plan_in_place(scope, name, rename_old, seconds=choice.seconds)
        return rotation.plan(scope, name, label or "", disable=disable_old, seconds=choice.seconds)

    return _run_with_bundle(session, options, plan)


def _add_sharing_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the arguments and options that `share` and `unshare` have in common."""
    _bundle_option(function)
    click.option("--owner", metavar="USER", default="", help=_OWNER_HELP)(function)
    click.option("--with", "users", metavar="USER", multiple=True, required=True, help="Crypto user; can be repeated.")(
        function
    )
    return _add_key_selection(function)


@verb("share", "hsmctl key share tls-2027 --with web_cu", "hsmctl key share root-ca --with carol --bundle approve.json")
@_add_sharing_options
@changes
@completable
@with_token_options
def share_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    users: tuple[str, ...],
    owner: str,
    bundle: str,
) -> int:
    """Let other crypto users use keys of a cluster. This uses cloudhsm-cli on a client host.

    Public keys need no sharing. Only the owner can still change, wrap, share or delete a key.
    """
    wanted = SharingWanted(users=users, shared=True, bundle=bundle)
    return _change_sharing(session, _choice_for_owner(choice, owner), options, keys, terms, wanted)


@verb(
    "unshare",
    "hsmctl key unshare tls-2026 --with web_cu",
    "hsmctl key unshare --filter 'app-*' --with old_cu --dry-run",
    rare=True,
)
@_add_sharing_options
@changes
@completable
@with_token_options
def unshare_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    users: tuple[str, ...],
    owner: str,
    bundle: str,
) -> int:
    """Stop sharing keys of a cluster with other crypto users. This uses cloudhsm-cli on a client host."""
    wanted = SharingWanted(users=users, shared=False, bundle=bundle)
    return _change_sharing(session, _choice_for_owner(choice, owner), options, keys, terms, wanted)


def _choice_for_owner(choice: TokenChoice, owner: str) -> TokenChoice:
    """Return the choice for a sharing change, which needs no PKCS#11 token and logs in as --owner if given.

    Raises UsageError if --owner is combined with --on, or with a different --crypto-user.
    """
    if not owner:
        return replace(choice, needs_token=False)
    if choice.name:
        raise UsageError("--owner and --on", "a token logs in as its own user", "use --cluster instead of --on")
    if choice.user not in ("", check_name(owner)):
        raise UsageError("--owner and --crypto-user", "they name different users", "give one of them")
    return replace(choice, needs_token=False, user=check_name(owner))


def _change_sharing(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: Sequence[str],
    terms: str,
    requested: SharingWanted,
) -> int:
    wanted = replace(
        requested, users=tuple(dict.fromkeys(map(check_name, requested.users))), bundle=_bundle_path(requested.bundle)
    )
    with choice.explain_missing_key():  # here the choice has the user of --owner
        selection = _choose_keys(choice, keys, terms, _resolve_to_private_half)
        return _run_with_bundle(
            session,
            options,
            lambda: selection.with_warnings(
                session.connection.use(KeyShare).plan(
                    _change_scope(choice, selection.names), selection.pick, wanted, seconds=choice.seconds
                )
            ),
        )


def _run_with_bundle(session: Session, options: ChangeOptions, make: Callable[[], Plan]) -> int:
    """Run a change that takes --bundle, and warn if the plan has no use for the file."""

    def make_and_warn() -> Plan:
        plan = make()
        if not plan.unmet and all(check.group != NEEDS_APPROVALS for check in plan.preconditions):
            warn_if_typed(session, ("bundle",), "where no approvals are needed")
        return plan

    return run_change(session, options, make_and_warn)


def _choose_keys(
    choice: TokenChoice,
    names: Sequence[str],
    terms: str,
    key_named: Callable[[KeyName, Sequence[Key]], Key] | None = None,
    *,
    pair: bool = False,
) -> _Selection:
    """Build the selection from key names or from the filter `terms`; exactly one of them must be given.

    Args:
        key_named: Resolves one name to a key; `_resolve_name` by default.
        pair: Also select the other half of each pair.
    """
    if names and terms.strip():
        raise UsageError("cannot choose keys", "give key names or --filter, but not both", "leave one of them out")
    if not names and not terms.strip():
        hint = "to see the keys: " + Command("key list", cluster=SAME_CLUSTER)
        raise UsageError("cannot choose keys", "give key names or --filter", hint)
    key_names = [choice.key_name(name) for name in names]
    warnings: list[str] = []
    pick: ChooseKeys
    if key_names:
        pick = partial(_keys_by_names, key_names, key_named or _resolve_name)
    else:
        pick = partial(_filter_keys, choice, KeyFilter(choice, terms, for_change=True), warnings)
    if pair:
        pick = _include_other_halves(pick, warnings)
    return _Selection(pick, key_names, warnings)


def _keys_by_names(
    names: Sequence[KeyName], key_named: Callable[[KeyName, Sequence[Key]], Key], keys: Sequence[Key]
) -> list[Key]:
    """Return the key of each name, without repeats."""
    selected = {}
    for name in names:
        key = key_named(name, keys)
        selected[key, name.twin and name.reference] = key
    return list(selected.values())


def _filter_keys(choice: TokenChoice, key_filter: KeyFilter, warnings: list[str], keys: Sequence[Key]) -> list[Key]:
    """Return the keys that the filter selects, sorted by label, and append its warnings to `warnings`.

    Raises Conflict if nothing matches because some values are unknown, or because the filter names another owner.
    """
    matches = key_filter.matches(keys)
    if matches.warnings and not matches.keys:
        raise Conflict("no key is known to match", matches.warnings[0], "select the keys by label")
    if key_filter.owners and not matches.keys:
        user = choice.session.connection.logins.get(choice.single_token()[0]).user.lower()
        if not key_filter.may_select_keys_of(user):
            owners = [owner if owner.isidentifier() else Blank("USER") for owner in key_filter.owners]
            why = f"the filter names another owner, and the command acts as {user}"
            raise NotFound("no matching key", why, choice.advice_to_act_as(owners))
    warnings += matches.warnings
    return sorted(matches.keys, key=lambda key: (key.identity.label, key.identity))


def _include_other_halves(pick: ChooseKeys, warnings: list[str]) -> ChooseKeys:
    """Extend `pick` to select both halves of each pair. It then raises Conflict if a half cannot be identified."""

    def pick_pairs(keys: Sequence[Key]) -> list[Key]:
        selected = pick(keys)
        if {key.identity.object_class for key in selected} == {ObjectClass.SECRET}:
            warnings.append("--pair has no effect on a secret key")
        for key in with_unknown_half(selected, keys):
            why = "nothing shows which keys form the pair"
            raise Conflict(f"cannot find the other half of {key.identity}", why, "name both halves, without --pair")
        # Public keys last: if the token refuses to change a private key, its pair stays whole.
        return sorted(
            (*selected, *other_halves(selected, keys)), key=lambda key: key.identity.object_class is ObjectClass.PUBLIC
        )

    return pick_pairs


def _pick_no_public_key(pick: ChooseKeys, keys: Sequence[Key]) -> Sequence[Key]:
    """Return the keys that `pick` selects for an attribute with the prefix `private.`; refuse a public key."""
    selected = pick(keys)
    if any(key.identity.object_class is ObjectClass.PUBLIC for key in selected):
        raise UsageError(
            "cannot set private.NAME",
            "key set changes only the key that you name",
            "name the private key: 'pkcs11:object=LABEL;type=private'",
        )
    return selected


def _resolve_name(name: KeyName, keys: Sequence[Key]) -> Key:
    """Return the one object among `keys` that has this name.

    If several match, as the halves of a pair do, the secret or private key is taken, unless the name is a URI with a
    class. Raises NoSuchKey if none matches, and Conflict if the name is still ambiguous.
    """
    name = replace(name, accepts_twin=False)  # a step finds its key again by name and fingerprint
    if name.uri.object_class is not None or sum(name.fits(key) for key in keys) == 1:
        return choose(name, keys, ())
    return choose(name, keys, (ObjectClass.SECRET, ObjectClass.PRIVATE))


def _resolve_for_cli(name: KeyName, keys: Sequence[Key]) -> Key:
    """Find one key for a change that cloudhsm-cli makes, which needs only its key-reference."""
    return name.twin or _resolve_name(name, keys)


def _resolve_to_private_half(name: KeyName, keys: Sequence[Key]) -> Key:
    """Find one key by its name; the public key of a pair stands for its private key.

    A URI with `type=` (`names_one_half`) means exactly the object that it names.
    """
    key = _resolve_for_cli(name, keys)
    if name.names_one_half or key.identity.object_class is not ObjectClass.PUBLIC:
        return key
    return group_of(key, keys).key


def _resolve_allowing_duplicates(name: KeyName, keys: Sequence[Key]) -> Key:
    """Find one key by its name, or the first of several indistinguishable keys.

    The latter needs a URI with a class that hsmctl printed for such keys, which `uri.is_shared` shows. Only `key
    rename` accepts it, because the new label makes the keys distinguishable.
    """
    matching = [key for key in keys if name.fits(key)]
    if matching and name.uri.is_shared and name.uri.object_class:
        return name.twin or matching[0]
    return _resolve_name(name, keys)


def _apply_uri_token(choice: TokenChoice, names: Sequence[KeyName]) -> TokenChoice:
    """Return the choice with the token that URIs name; raises UsageError if they name different ones."""
    for name in names:
        choice = choice.narrow_to_uri(name.uri)
    return choice


def _bundle_path(typed: str) -> str:
    """Return the absolute path of a bundle file that may be written; empty if none was given."""
    path = absolute(typed)
    if path:
        check_outputs((Path(path), BUNDLE))
    return path


def _new_id(word: str) -> bytes:
    """Return the value of `id=HEX`."""
    try:
        key_id = bytes.fromhex(word.lower().partition("=")[2].removeprefix("0x").replace(":", " "))
    except ValueError:
        key_id = b""
    if not 0 < len(key_id) <= _LONGEST_ID:
        raise UsageError(word, f"an id is 1 to {_LONGEST_ID} bytes in hex", "such as id=0a01")
    return key_id


def _change_scope(
    choice: TokenChoice, names: Sequence[KeyName], bundle: str = "", *, allow_duplicate: bool = False
) -> ChangeScope:
    """Describe where a change applies: the token, or the cluster with its account and usable backups."""
    connection = choice.session.connection
    replicas = _apply_uri_token(choice, names).whole_cluster()
    cluster_id = replicas[0].cluster_id or None
    if cluster_id is None:
        return ChangeScope(
            replicas=replicas, cluster_id=None, account="", region="", names=names, allow_duplicate=allow_duplicate
        )
    cluster = connection.account.cluster(cluster_id)
    return ChangeScope(
        replicas=replicas,
        cluster_id=cluster_id,
        account=connection.account.caller().account,
        region=connection.account.region,
        names=names,
        backups=connection.use(Backups).usable_backups(cluster_id),
        retention_days=cluster.backup_retention_days,
        bundle=_bundle_path(bundle),
        allow_duplicate=allow_duplicate,
    )


def _replicate(
    session: Session,
    options: ChangeOptions,
    selection: _Selection | None,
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
    """Resolve the value of --from or --to, `name`, to the token or HSM that the copy uses.

    A token entry of the context comes first; it logs in as `crypto_user` only if it names a cluster. A cluster id gives
    the first of the cluster's replicas that can be read. An HSM id gives that HSM, which is looked for in `cluster` or
    else in the only cluster. Any other name raises Conflict.
    """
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


verbs = (
    copy_keys,
    disable_keys,
    enable_keys,
    set_attributes,
    rename_key,
    rotate_key,
    share_keys,
    unshare_keys,
    delete_keys,
)
