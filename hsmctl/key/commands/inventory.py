"""`key inventory`: count objects by type, or export the list to a file."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from hsmctl.base.csv_text import csv_text
from hsmctl.base.errors import UsageError
from hsmctl.base.extras import install_command
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import NEW_FILE, output_stream
from hsmctl.base.text_format import counted_of, user_names
from hsmctl.cli.output import Format
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.key.commands.file_output import NEW_PATH
from hsmctl.key.commands.key_table import KeyRow, key_rows
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.keys import Keys, Listing

_CSV = ("label", "object_class", "algorithm", "key_id", "attributes", "fingerprint", "uri")


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyInventory:
    """All objects that one user sees on one replica."""

    replica: str
    user: str
    total: int | None
    """All objects on the token, if it reports their number."""
    keys: tuple[KeyRow, ...]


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
    """Count the objects on a token by type. With -o csv or cyclonedx, export every object."""
    listing = session.connection.use(Keys).list(choice.replicas(), seconds=choice.seconds)
    choice.note_answer(listing.replica)
    label = choice.label(listing.replica)
    visible = listing.inventory
    document = KeyInventory(
        replica=listing.replica.name,
        user=visible.user,
        total=visible.total,
        keys=tuple(key_rows(sorted(visible.keys, key=lambda key: key.identity), label)),
    )
    view = replace(INVENTORY, exports={Format.CSV: _csv, Format.CYCLONEDX: lambda _: _cbom(session, listing)})
    if out is None:
        return session.show(view, document)
    with output_stream(out, NEW_FILE) as stream, session.out.diverted(stream):
        code = session.show(view, document)
    session.out.say(f"{Mark.REPORTED.glyph} {out}: {_scope(document)}")
    return code


@dataclass(frozen=True, slots=True)
class _Kind:
    """Objects of one class and algorithm."""

    example: KeyRow
    count: int
    extractable: int


def _kinds(keys: Sequence[KeyRow]) -> list[_Kind]:
    """Objects grouped by type, the most frequent first."""
    first = {(key.object_class, key.algorithm): key for key in reversed(keys)}
    counts = Counter((key.object_class, key.algorithm) for key in keys)
    extractable = Counter((key.object_class, key.algorithm) for key in keys if "extractable" in key.attributes)
    return [_Kind(first[kind], count, extractable[kind]) for kind, count in counts.most_common()]


def _lines(document: KeyInventory, page: Page) -> Iterator[str]:
    columns: tuple[Column[_Kind], ...] = (
        Column(title="TYPE", cell=lambda kind: kind.example.algorithm),
        Column(title="CLASS", cell=lambda kind: kind.example.object_class),
        Column(title="OBJECTS", cell=lambda kind: f"{kind.count:,}", right=True),
        Column(title="EXTRACTABLE", cell=_extractable_cell, right=True),
    )
    yield from table(columns, _kinds(document.keys), wide=page.wide, width=page.width)
    yield ""
    yield _scope(document)


def _extractable_cell(kind: _Kind) -> str:
    if kind.extractable:
        return f"{kind.extractable:,}"
    return ""


def _scope(document: KeyInventory) -> str:
    objects = counted_of(len(document.keys), document.total, "object")
    return f"{objects} visible to {user_names([document.user])} on {document.replica}"


def _csv(document: KeyInventory) -> str:
    rows = []
    for key in document.keys:
        fingerprint = (key.fingerprint or b"").hex()
        attributes = " ".join(key.attributes)
        rows.append((key.label, key.object_class, key.algorithm, key.key_id.hex(), attributes, fingerprint, key.uri))
    return csv_text([_CSV, *rows])


def _cbom(session: Session, listing: Listing) -> str:
    try:
        from hsmctl.key.io.cyclonedx import cyclonedx_document
    except ImportError as error:
        raise UsageError("cannot write CycloneDX", f"{error.name} is not installed", install_command("cbom")) from error
    return cyclonedx_document(listing.replica.name, listing.inventory.keys, session.connection.clock.now()).decode()


INVENTORY: View[KeyInventory] = View(
    schema="key.inventory@1",
    document=KeyInventory,
    lines=_lines,
    names=lambda document: [key.uri for key in document.keys],
    items=lambda document: document.keys,
    nothing="no objects",
)

verbs = (inventory,)
