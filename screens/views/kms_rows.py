"""The rows of the KMS screen: each key store followed by its keys, then the imported keys."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.facts import Fact
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign

from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant
from hsmctl.kms.rules.key import KmsKey
from hsmctl.kms.rules.key_list import KmsKeyEntry
from hsmctl.kms.rules.store import DISCONNECTED, FAILED, cause, store_mark

_NEXT = {FAILED: ":repair_store", DISCONNECTED: ":connect_store"}


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsLine:
    """A key store or a KMS key."""

    identity: str
    kind: str
    mark: Mark
    state: str
    note: str
    facts: Sequence[Fact]
    store: str
    """The name of the key store; empty for an imported key."""
    key: str = ""
    """The name of the key; empty for a key store."""

    @property
    def name(self) -> str:
        """Its name."""
        return self.key or self.store


def kms_lines(stores: Sequence[KeyStore], entries: Sequence[KmsKeyEntry]) -> Iterator[KmsLine]:
    """The rows, with failed key stores first."""
    keys = [_key_line(entry, entry.key) for entry in entries if entry.key]
    for store in sorted(stores, key=lambda each: (each.state != FAILED, each.name)):
        yield _store_line(store)
        yield from (line for line in keys if line.store == store.name)
    yield from (line for line in keys if not line.store)


def _store_line(store: KeyStore) -> KmsLine:
    known = KEY_STORE_ERRORS.get(store.error)
    failure = {"error": cause(store.error), "repair": known and known.next, "next": _NEXT.get(store.state)}
    return KmsLine(
        identity=store.store_id,
        kind="key store",
        mark=store_mark(store.state),
        state=store.state,
        note=store.error or store.cluster_id,
        facts=_facts({**failure, "cluster": store.cluster_id, "id": store.store_id}),
        store=store.name,
    )


def _key_line(entry: KmsKeyEntry, key: KmsKey) -> KmsLine:
    times = {"created": key.created, "expires": key.expires, "deletion": key.deletion}
    facts = {
        "problem": entry.problem,
        "fix": entry.fix,
        "type": f"{key.spec}, {key.usage}",
        "material": entry.store and f"not compared with {key.cluster_id}; :kms_compare does",
        **{name: instant(time) for name, time in times.items() if time},
        "about": key.description,
        "ARN": key.arn,
    }
    return KmsLine(
        identity=key.arn,
        kind="key" if entry.store else "imported",
        mark=entry.mark,
        state=key.state,
        note=f"ends {entry.ends}" if entry.ends else entry.problem or key.description,
        facts=_facts(facts),
        store=entry.store or "",
        key=key.name,
    )


def _facts(values: Mapping[str, object]) -> Sequence[Fact]:
    return [(name, str(value)) for name, value in values.items() if value]


def _state(line: KmsLine) -> Spans:
    return sign(line.mark), (f" {line.state}", TextRole.PLAIN)


def _name(line: KmsLine) -> str:
    return f"  {line.name}" if line.store and line.key else line.name


COLUMNS: tuple[TableColumn[KmsLine], ...] = (
    TableColumn(heading=("NAME",), text=_name, width=22, grows=True),
    TableColumn(heading=("KIND",), text=lambda line: line.kind, role=TextRole.MUTED, width=9),
    TableColumn(heading=("STATE",), text=lambda line: line.state, draw=_state, width=17),
    TableColumn(heading=("NOTE",), text=lambda line: line.note, role=TextRole.MUTED, width=20, grows=True),
)
