"""The answer of `key inventory`: its JSON document and its lines."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hsmctl.base.text_format import count_of_total, user_names
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Page, View
from hsmctl.key.commands.key_table import KeyRow
from hsmctl.sync.rules.listing.key_scope import KeyScope


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyInventory:
    """The objects of a cluster or token."""

    replica: str
    user: str
    total: int | None
    """All objects on the token, if it reports their number."""
    key_scope: KeyScope | None = None
    """Whose keys are listed; null for a token that is no cluster."""
    keys: tuple[KeyRow, ...]


@dataclass(frozen=True, slots=True)
class _TypeCount:
    """The number of objects, and of extractable ones, that have the class and algorithm of `example`."""

    example: KeyRow
    count: int
    extractable: int


def _count_by_type(keys: Sequence[KeyRow]) -> list[_TypeCount]:
    """Return the objects grouped by type, the most frequent first."""
    first = {(key.object_class, key.algorithm): key for key in reversed(keys)}
    counts = Counter((key.object_class, key.algorithm) for key in keys)
    extractable = Counter((key.object_class, key.algorithm) for key in keys if "extractable" in key.attributes)
    return [_TypeCount(first[kind], count, extractable[kind]) for kind, count in counts.most_common()]


def _inventory_lines(document: KeyInventory, page: Page) -> Iterator[str]:
    columns: tuple[Column[_TypeCount], ...] = (
        Column(title="TYPE", cell=lambda kind: kind.example.algorithm),
        Column(title="CLASS", cell=lambda kind: kind.example.object_class),
        Column(title="OBJECTS", cell=lambda kind: f"{kind.count:,}", right=True),
        Column(title="EXTRACTABLE", cell=_extractable_cell, right=True),
    )
    yield from table(columns, _count_by_type(document.keys), wide=page.wide, width=page.width)
    yield ""
    yield scope_line(document)


def _extractable_cell(kind: _TypeCount) -> str:
    if kind.extractable:
        return f"{kind.extractable:,}"
    return ""


def scope_line(document: KeyInventory) -> str:
    """Return the sentence that says how many objects were listed, and as which users."""
    objects = count_of_total(len(document.keys), document.total, "object")
    if scope := document.key_scope:
        return f"{objects} visible to {user_names(scope.listed_by)} on {document.replica}. {scope.line}"
    return f"{objects} visible to {user_names([document.user])} on {document.replica}"


INVENTORY: View[KeyInventory] = View(
    schema="key.inventory@1",
    document=KeyInventory,
    lines=_inventory_lines,
    names=lambda document: [key.uri for key in document.keys],
    items=lambda document: document.keys,
    nothing="no objects",
)
