"""The command `key inventory`, which counts objects by type or exports all of them as CSV or CycloneDX.

`AllKeyListings` lists the keys of every crypto user whose password is stored. Some users may remain unlisted, so the
output always states its *scope*, that is, whose keys it covers.
"""

from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import join_text
from hsmctl.base.csv_text import csv_text
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.extras import install_command
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import NEW_FILE, output_stream
from hsmctl.cli.output import Format
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.key.commands.file_output import NEW_PATH
from hsmctl.key.commands.inventory_output import INVENTORY, KeyInventory, scope_line
from hsmctl.key.commands.key_table import key_rows
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.finding.all_users import AllKeyListings
from hsmctl.key.finding.cli_reports import keys_on_some_hsms, missing_on_hsm_warnings
from hsmctl.key.rules.all_keys import AllKeys

_CSV_COLUMNS = ("label", "object_class", "algorithm", "key_id", "attributes", "fingerprint", "uri")


@verb(
    "inventory",
    "hsmctl key inventory",
    "hsmctl key inventory -o csv --out keys.csv",
    "hsmctl key inventory -o cyclonedx --out cbom.json",
    formats=(Format.CSV, Format.CYCLONEDX),
    rare=True,
)
@click.option("--out", type=NEW_PATH, help="Output file; must not exist yet.")
@with_token_options
def inventory(session: Session, choice: TokenChoice, out: Path | None) -> int:
    """Count the objects of a cluster or token by type. With -o csv or cyclonedx, export every object.

    On a cluster it has the keys of every crypto user whose password is stored, or only those of --crypto-user.
    Exit code 6 if a login failed or an object could not be read.
    """
    with asking(Asking.CHECK):
        listing = session.connection.use(AllKeyListings).list(choice.replicas(), seconds=choice.seconds)
    choice.note_answer(listing.replica)
    if listing.token_failure:
        session.out.say("Listed with cloudhsm-cli, without certificates: " + listing.token_failure)
    label = choice.label(listing.replica)
    visible = listing.inventory
    document = KeyInventory(
        replica=listing.replica.name,
        user=visible.user,
        total=visible.total,
        key_scope=listing.scope,
        keys=tuple(key_rows(sorted(visible.keys, key=lambda key: key.identity), label)),
    )
    view = replace(
        INVENTORY, exports={Format.CSV: _format_csv, Format.CYCLONEDX: lambda _: _format_cyclonedx(session, listing)}
    )
    says_scope = out is not None or session.out.format in (Format.TABLE, Format.WIDE)
    warnings = _gap_warnings(listing, says_scope=says_scope)
    warnings += missing_on_hsm_warnings(keys_on_some_hsms(visible.keys, listing.reports), listing.replica.cluster_id)
    has_failed = visible.unreadable or (listing.scope and listing.scope.has_failed)
    show = partial(
        session.show, view, document, warnings=warnings, code=ExitCode.PARTIAL if has_failed else ExitCode.OK
    )
    if out is None:
        return show()
    with output_stream(out, NEW_FILE) as stream, session.out.redirect_to(stream):
        code = show()
    session.out.say(f"{Mark.REPORTED.glyph} {out}: {scope_line(document)}")
    return code


def _gap_warnings(listing: AllKeys, *, says_scope: bool) -> tuple[str, ...]:
    """Return a warning about keys that are missing from the inventory, with the way to list them if known.

    Objects that could not be read (`inventory.gap`) are named first. Without any, the warning is about unlisted users,
    unless the scope covers every key (`complete`) or the operator chose one user (`replica.user`).

    The inventory is called incomplete only if required keys are missing (`listing.gap`). Those of kmsuser and of the
    users in the setting `count_only_users` are not required.

    Args:
        says_scope: The output already states whose keys were listed, so the warning need not repeat that.
    """
    scope = listing.scope
    why = listing.inventory.gap
    if scope and not (why or scope.complete or listing.replica.user):
        why = "; ".join(scope.failures) if says_scope else scope.line_with_failures
    if listing.gap:
        return (join_text("; ", (join_text(". ", ("the inventory is incomplete", why)), listing.gap.fix)),)
    return (why,) if why else ()


def _format_csv(document: KeyInventory) -> str:
    """Format the inventory as CSV. A cluster with several crypto users has a last column for the owner."""
    scope = document.key_scope
    has_owners = scope is not None and len({*scope.listed_by, *scope.unlisted_users}) > 1
    rows = [[*_CSV_COLUMNS, "owner"] if has_owners else [*_CSV_COLUMNS]]
    for key in document.keys:
        fingerprint = (key.fingerprint or b"").hex()
        attributes = " ".join(key.attributes)
        row = [key.label, key.object_class, key.algorithm, key.key_id.hex(), attributes, fingerprint, key.uri]
        if has_owners:
            row.append(key.owner or "")
        rows.append(row)
    return csv_text(rows)


def _format_cyclonedx(session: Session, listing: AllKeys) -> str:
    """Format the inventory as a CycloneDX cryptographic bill of materials; this needs an optional package."""
    try:
        from hsmctl.key.io.cyclonedx import cyclonedx_document
    except ImportError as error:
        raise UsageError("cannot write CycloneDX", f"{error.name} is not installed", install_command("cbom")) from error
    scope_note = listing.scope.line if listing.scope else listing.inventory.gap
    now = session.connection.clock.now()
    return cyclonedx_document(listing.replica.name, listing.inventory.keys, now, scope_note).decode()


verbs = (inventory,)
