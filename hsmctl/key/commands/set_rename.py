"""The commands `key set` and `key rename`."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

import click

from hsmctl.base.errors import UsageError
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.admin_options import AdminOptions, admin_key_option
from hsmctl.cli.change import (
    ChangeOptions,
    changes,
    completable,
    may_break,
)
from hsmctl.cli.parameters import Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.host.rules.key_place import normalize_key_place
from hsmctl.host.rules.user import ADMIN_NAME
from hsmctl.key.changing.planning import ChooseKeys
from hsmctl.key.changing.set_rename import KeyAttributes
from hsmctl.key.changing.trust import TRUSTED, KeyTrust
from hsmctl.key.commands.selection import (
    bundle_option,
    change_scope,
    choose_keys,
    pair_option,
    run_with_bundle,
)
from hsmctl.key.commands.token_options import TokenChoice, allow_duplicate_option, with_token_options
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName, KeyPart
from hsmctl.token.rules.key_purpose import parse_attributes

_LONGEST_ID = 128
"""The maximum length of an id in bytes; CloudHSM stores no certificate with a longer id."""


@verb(
    "set",
    "hsmctl key set data-2027 extractable=false",
    "hsmctl key set jars id=0a01 --pair",
    "hsmctl key set archive-kek trusted=true",
    rare=True,
)
@click.argument("key", type=Completed("key"))
@click.argument("attributes", nargs=-1, required=True, metavar="NAME=VALUE...")
@pair_option
@bundle_option
@click.option(
    "--admin", cls=Rare, metavar="NAME", default=ADMIN_NAME, show_default=True, help="Admin who sets trusted."
)
@admin_key_option
@changes
@may_break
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
    id_words = [word for word in attributes if word.lower().startswith(("id=", "cka_id="))]
    selection = choose_keys(choice, (key,), "", KeyPart.HALF, with_alias=bool(id_words), pair=pair)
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
        scope = change_scope(choice, selection.names, bundle)
        cluster_id = scope.replicas[0].cluster_id
        if TRUSTED not in wanted or not cluster_id:
            return connection.use(KeyAttributes).plan_set(scope, selection.pick, wanted, seconds=choice.seconds)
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

    return run_with_bundle(session, options, lambda: selection.with_warnings(plan()))


@verb("rename", "hsmctl key rename tls tls-2026", rare=True)
@click.argument("key", type=Completed("key"))
@click.argument("label")
@allow_duplicate_option
@pair_option
@bundle_option
@changes
@may_break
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
    selection = choose_keys(choice, (key,), "", KeyPart.NAMED, twin_of=_any_twin, pair=pair)
    encoded = label.encode(errors="surrogateescape")
    return run_with_bundle(
        session,
        options,
        lambda: selection.with_warnings(
            session.connection.use(KeyAttributes).plan_rename(
                change_scope(choice, selection.names, bundle, allow_duplicate=allow_duplicate),
                selection.pick,
                encoded,
                seconds=choice.seconds,
            )
        ),
    )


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


def _any_twin(name: KeyName, keys: Sequence[Key]) -> Key | None:
    """Accept a URI that hsmctl printed for indistinguishable keys, because the new label tells them apart."""
    if name.uri.is_shared and name.uri.object_class:
        return name.twin or next(filter(name.fits, keys), None)
    return None


def _new_id(word: str) -> bytes:
    """Return the value of `id=HEX`."""
    try:
        key_id = bytes.fromhex(word.lower().partition("=")[2].removeprefix("0x").replace(":", " "))
    except ValueError:
        key_id = b""
    if not 0 < len(key_id) <= _LONGEST_ID:
        raise UsageError(word, f"an id is 1 to {_LONGEST_ID} bytes in hex", "such as id=0a01")
    return key_id


verbs = (set_attributes, rename_key)
