"""The command `key generate`, which creates a key for one purpose and checks that every HSM has it.

This file turns the options into a `KeySpec`, lets `NewKeys` create the key, and shares it if requested. `key
import`, `key unwrap` and `key derive` reuse its option parsers, its exit code and its lines of output.
"""

import secrets
from dataclasses import dataclass, replace

import click

from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, crypto_user_option, if_missing_option, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.commands.access_options import check_access, grant_access, sharing_lines, with_access_options
from hsmctl.key.commands.creation_outcome import creates_key, report_existing
from hsmctl.key.commands.file_output import parse_hex
from hsmctl.key.commands.key_table import KeyRow, KeySharing, ability_lines, key_row, key_table
from hsmctl.key.commands.token_options import TokenChoice, break_glass_option, client_option
from hsmctl.key.creating.generate import CreatedKeys, NewKeys
from hsmctl.key.rules.key_access import KeyAccess
from hsmctl.sync.rules.replicas.key_presence import KeyPresence
from hsmctl.token.rules.key import SIZES, Key, KeyKind, KeySpec, ObjectClass, check_spec
from hsmctl.token.rules.key_purpose import (
    PURPOSE_WORDS,
    Purpose,
    attribute_warnings,
    attributes_for,
    check_direction_word,
    check_extractable,
    parse_attributes,
    with_secret_defaults,
)
from hsmctl.token.rules.replica import Replica

PURPOSE_HELP = "Purpose of the key. For a secret key that works in one direction only, use --attr."


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyMade:
    """The output of `key generate`: the new objects, and the HSMs or token that listed them."""

    keys: tuple[KeyRow, ...]
    made_on: str
    """The HSM or token on which the key was generated."""
    seen_on: tuple[str, ...]
    missing_on: tuple[str, ...]
    """HSMs that did not list the new objects in time, or could not be read."""
    coverage: KeyPresence | None
    """For a cluster that PKCS#11 shows as one token: whether every HSM has it."""
    sharing: KeySharing | None = None
    """Null without --share-with."""


@verb(
    "generate",
    "hsmctl key generate AES --label db-kek --for kek",
    "hsmctl key generate EC --size P-384 --label tls-2027 --for tls --id 0a01",
    "hsmctl key generate RSA --size 3072 --label code-sign --on hsm-aaaaaaaaaaa",
    "hsmctl key generate GENERIC --size 512 --label webhook --for hmac",
    "hsmctl key generate EC --label root-2027 --for ca --share-with alice --share-with bob --use-quorum 2",
)
@click.argument(
    "kind", type=click.Choice([kind.value for kind in KeyKind], case_sensitive=False), metavar="AES|RSA|EC|GENERIC|…"
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--label", required=True, help="Label of the new key (CKA_LABEL).")
@click.option("--size", help="Length in bits, or the curve of an EC key. Default: 256, 2048 (RSA) or P-256 (EC).")
@click.option("--id", "key_id", cls=Rare, metavar="HEX", help="Id of the new key (CKA_ID). Default: random.")
@click.option(
    "--for",
    "purpose",
    type=click.Choice(list(PURPOSE_WORDS)),
    help=f"{PURPOSE_HELP} Default: depends on the type.",
)
@click.option(
    "--attr",
    "attribute_settings",
    cls=Rare,
    multiple=True,
    metavar="NAME=BOOL",
    help="Set an attribute; public.NAME sets it on the public key. Can be repeated.",
)
@click.option("--extractable", is_flag=True, help="Allow the key to be exported (wrapped).")
@click.option(
    "--allow-duplicate", cls=Rare, is_flag=True, help="Create the key even if its label or id is already in use."
)
@click.option(
    "--on",
    "replica",
    cls=Rare,
    type=Completed("replica"),
    metavar="HSM",
    help="Cluster, HSM or token on which to create the key.",
)
@if_missing_option
@timeout_option(says="Time limit, also for the key to appear on every HSM.")
@client_option
@crypto_user_option
@break_glass_option
@with_access_options
@creates_key
def generate_key(
    session: Session,
    kind: str,
    cluster: str | None,
    label: str,
    size: str | None,
    key_id: str | None,
    purpose: str | None,
    attribute_settings: tuple[str, ...],
    replica: str | None,
    only_host: str | None,
    crypto_user: str,
    break_glass: str,
    access: KeyAccess,
    *,
    extractable: bool,
    allow_duplicate: bool,
    if_missing: bool,
) -> int:
    """Create a key for one purpose, and check that every HSM has it."""
    kind_of_key = KeyKind(kind.lower())
    requested = parse_attributes(attribute_settings)
    attributes = attributes_for(kind_of_key, parse_purpose(purpose), requested)
    check_direction_word(kind_of_key, purpose)
    spec = _build_key_spec(kind_of_key, size, label, key_id, attributes, extractable=extractable)
    session.connection.break_glass = break_glass
    session.connection.check_may_write()
    session.check_account(cluster)
    choice = TokenChoice(session=session, cluster=cluster, name=replica, client=only_host, user=crypto_user)
    with choice.fill_key_in_hints(), choice.report_used_token():
        replicas = choice.whole_cluster()
        connection = session.connection
        existing: tuple[Key, ...] = ()
        if if_missing:
            from hsmctl.key.creating.if_missing import ExistingKeys, check_no_duplicate  # slow to import

            check_no_duplicate(allow_duplicate=allow_duplicate)
            existing = connection.use(ExistingKeys).find_generated(replicas, spec, access, with_id=bool(key_id))
        if existing:
            report_existing(session, existing[0])
            created = connection.use(NewKeys).wait_for_replicas(existing, replicas, seconds=choice.seconds)
        else:
            # Refuse what CloudHSM's limits rule out, and sharing that cannot be granted, before anything is created.
            connection.use(CloudHsmLimits).check(replicas, f"create {label}", lambda hsm: hsm.generate_limit(spec))
            check_access(choice, access, spec.label, allow_duplicate=allow_duplicate)
            created = connection.use(NewKeys).generate(
                replicas, spec, seconds=choice.seconds, allow_duplicate=allow_duplicate, access=access
            )
        # The key to share is the secret key, or the private key of a pair: False sorts before True.
        key = min(created.keys, key=lambda half: half.identity.object_class is ObjectClass.PUBLIC)
        document = replace(created_document(created), sharing=grant_access(choice, key, access))
    warnings = tuple(attribute_warnings(with_secret_defaults(requested, extractable=extractable), created.keys))
    code = session.show(MADE, document, warnings=warnings, code=creation_exit_code(created))
    suggest_after_creation(choice, replicas[0], created)
    return code


def creation_exit_code(created: CreatedKeys) -> ExitCode:
    """Return the exit code of a command that creates objects: partial if an HSM did not list them in time."""
    return ExitCode.PARTIAL if created.late else ExitCode.OK


def suggest_after_creation(choice: TokenChoice, replica: Replica, created: CreatedKeys) -> None:
    """Suggest the next command: `sync check` if an HSM lacks the new objects, otherwise `key list`.

    Args:
        replica: The HSM or token on which the objects were created.
    """
    as_user = {"--crypto-user": choice.user}
    if created.late:
        choice.session.suggest(Command("sync check", cluster=replica.cluster_id))
    elif replica.cluster_id and not choice.name:
        choice.session.suggest(Command("key list", cluster=replica.cluster_id, options=as_user))
    else:
        options = {"--on": choice.name or replica.name, **as_user}
        choice.session.suggest(Command("key list", cluster=choice.cluster, options=options))


def _build_key_spec(
    kind: KeyKind,
    size: str | None,
    label: str,
    key_id: str | None,
    attributes: dict[str, dict[str, bool]],
    *,
    extractable: bool,
) -> KeySpec:
    """Return the key's specification; raises UsageError if CloudHSM would reject it.

    Args:
        size: The value of --size; None for the type's default, the first of its `SIZES`.
        attributes: The boolean attributes of each object to create, under "secret" or under "private" and "public",
            such as `{"private": {"sign": True}, "public": {"verify": True}}`.
    """
    for half in attributes.keys() - {"public"}:
        check_extractable(attributes[half], extractable=extractable)
    spec = KeySpec(
        kind=kind,
        size=size or SIZES[kind][0],
        label=label.encode(errors="surrogateescape"),
        key_id=parse_id(key_id),
        extractable=extractable,
        attributes=attributes,
    )
    check_spec(spec)
    return spec


def parse_purpose(text: str | None) -> Purpose | None:
    """Return the value of `--for`; None if it was not given."""
    return PURPOSE_WORDS.get(text or "")


def parse_id(text: str | None) -> bytes:
    """Parse a CKA_ID; random if it was not given.

    Raises:
        UsageError: The value is not hexadecimal.
    """
    if text:
        return parse_hex("--id", text)
    return secrets.token_bytes(8)


def created_document(created: CreatedKeys) -> KeyMade:
    """Convert the result of a key creation to the command's output document."""
    return KeyMade(
        keys=tuple(key_row(key, fingerprint=created.fingerprint(key)) for key in created.keys),
        made_on=created.made_on,
        seen_on=created.seen_on,
        missing_on=created.missing_on,
        coverage=created.coverage,
    )


def created_lines(document: KeyMade, page: Page) -> list[str]:
    """Return the table of the new objects, and the lines that say where they are present."""
    present = f"{Mark.REPORTED.glyph} Present on {', '.join(document.seen_on)}"
    coverage = coverage_lines(document.missing_on, document.coverage)
    return [
        *key_table(document.keys, page),
        "",
        *ability_lines(document.keys),
        present,
        *coverage,
        *sharing_lines(document.sharing),
    ]


def coverage_lines(missing_on: tuple[str, ...], coverage: KeyPresence | None) -> list[str]:
    """Return lines about the HSMs that did not list new objects in time, and about the cluster as a whole."""
    lines = []
    if missing_on:
        lines.append(f"{Mark.BAD.glyph} Timed out waiting for the key on {', '.join(missing_on)}")
    if coverage:
        lines += coverage.line.splitlines()
    return lines


MADE: View[KeyMade] = View(
    schema="key.generate@1",
    document=KeyMade,
    lines=created_lines,
    names=lambda document: [row.label for row in document.keys],
    items=lambda document: document.keys,
)

verbs = (generate_key,)
