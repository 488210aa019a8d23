"""Turns the key names or the --filter of a command that changes or copies keys into a `KeySelection`.

The service that makes the plan finds the token's objects, and calls the selection's `pick` on them.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, NotFound, UsageError
from hsmctl.base.output_files import check_outputs
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.uses import absolute
from hsmctl.cli.change import (
    ChangeOptions,
    run_change,
)
from hsmctl.cli.parameters import Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cluster.backups import Backups
from hsmctl.host.bundle_file import BUNDLE
from hsmctl.key.changing.planning import ChangeScope
from hsmctl.key.commands.key_filter import KeyFilter
from hsmctl.key.commands.token_options import TokenChoice
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.key.rules.share_checks import NEEDS_APPROVALS
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyPart, aliased_keys, choose_part
from hsmctl.token.rules.key_pairs import other_halves, with_unknown_half
from hsmctl.token.rules.whole_key import whole_key_of

if TYPE_CHECKING:
    from hsmctl.key.changing.planning import ChooseKeys
    from hsmctl.token.rules.key_name import KeyName

FILTER_HELP = "All keys that match these terms, as in key list; they are shown first. Only id:HEX matches an id."
bundle_option = click.option(
    "--bundle", cls=Rare, metavar="FILE", default="", help="File for requesting approvals, if the key has a quorum."
)
pair_option = click.option("--pair", is_flag=True, help="Include the other half of each key pair.")


type TwinChoice = Callable[[KeyName, Sequence[Key]], Key | None]
"""Returns which of several indistinguishable keys a name means; None if the command cannot tell them apart."""


@dataclass(frozen=True, slots=True)
class KeySelection:
    """The keys that a command names or filters."""

    pick: ChooseKeys
    """Selects the keys from the objects that a service finds on the token."""
    names: Sequence[KeyName]
    """The key names that the operator typed; empty if --filter is used."""
    warnings: list[str] = field(default_factory=list)
    """Filled when `pick` runs: warnings about keys that the filter could not judge, or a needless --pair."""

    def with_warnings(self, plan: Plan) -> Plan:
        """Return the plan with these warnings before its own."""
        return replace(plan, warnings=(*self.warnings, *plan.warnings))


def add_key_selection(function: Callable[..., int]) -> Callable[..., int]:
    """Add the KEY arguments and the --filter option to a command."""
    click.option("--filter", "terms", metavar="TERMS", default="", help=FILTER_HELP)(function)
    click.argument("keys", type=Completed("key"), nargs=-1, metavar="[KEY]...")(function)
    return function


def run_with_bundle(session: Session, options: ChangeOptions, make: Callable[[], Plan]) -> int:
    """Run a change that takes --bundle, and warn if the plan has no use for the file."""

    def make_and_warn() -> Plan:
        plan = make()
        if not plan.unmet and all(check.group != NEEDS_APPROVALS for check in plan.preconditions):
            warn_if_typed(session, ("bundle",), "where no approvals are needed")
        return plan

    return run_change(session, options, make_and_warn)


def choose_keys(
    choice: TokenChoice,
    names: Sequence[str],
    terms: str,
    part: KeyPart,
    *,
    twin_of: TwinChoice = lambda name, _: name.twin,
    with_alias: bool = False,
    pair: bool = False,
) -> KeySelection:
    """Build the selection from key names or from the filter `terms`; exactly one of them must be given.

    Args:
        twin_of: By default a key-reference decides, which is all that cloudhsm-cli needs.
        with_alias: Also select the certificate whose label has named a key.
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
        pick = partial(_keys_by_names, key_names, part, twin_of, with_alias=with_alias)
    else:
        pick = partial(_filter_keys, choice, KeyFilter(choice, terms, for_change=True), warnings)
    if pair:
        pick = _include_other_halves(pick, warnings)
    return KeySelection(pick, key_names, warnings)


def _keys_by_names(
    names: Sequence[KeyName], part: KeyPart, twin_of: TwinChoice, keys: Sequence[Key], *, with_alias: bool
) -> list[Key]:
    """Return the objects of the names, without repeats.

    Twins are keys with the same class, id, label and fingerprint. They compare as equal, so only their key-references
    tell a second twin from a repeat.
    """
    keys_with_references: list[tuple[Key, str]] = []
    for name in names:
        key = twin_of(name, keys) or choose_part(name, keys, part)
        twin_reference = name.reference if name.twin else ""
        keys_with_references.append((key, twin_reference))
        if with_alias and key in aliased_keys(name, keys):
            named_certificates = filter(name.fits, whole_key_of(key, keys).aliases)
            keys_with_references += [(certificate, "") for certificate in named_certificates]
    return [key for key, _ in dict.fromkeys(keys_with_references)]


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


def apply_uri_token(choice: TokenChoice, names: Sequence[KeyName]) -> TokenChoice:
    """Return the choice with the token that URIs name; raises UsageError if they name different ones."""
    for name in names:
        choice = choice.narrow_to_uri(name.uri)
    return choice


def bundle_path(typed: str) -> str:
    """Return the absolute path of a bundle file that may be written; empty if none was given."""
    path = absolute(typed)
    if path:
        check_outputs((Path(path), BUNDLE))
    return path


def change_scope(
    choice: TokenChoice, names: Sequence[KeyName], bundle: str = "", *, allow_duplicate: bool = False
) -> ChangeScope:
    """Describe where a change applies: the token, or the cluster with its account and usable backups."""
    connection = choice.session.connection
    replicas = apply_uri_token(choice, names).whole_cluster()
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
        bundle=bundle_path(bundle),
        allow_duplicate=allow_duplicate,
    )
