"""Finds the replicas on which a key deviates: in type and length, fingerprint, proof or attributes.

`compared_key.py` turns the answers into the key's row of the report. Each `usual_…` function takes the holdings, which
are what each replica has under one class, id and label, and says for each whether it has the usual value.

The usual value is the most common one. With the values A, A and B, the third replica deviates. With A and B there is a
tie, so no value is usual and both deviate. A value that a replica does not report is not compared.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import NamedTuple

from hsmctl.token.rules.key import Key, ProofKind

type Holding = tuple[Key, ...]
"""The keys of one replica under one identity; more than one if keys share label and id."""


def usual_forms(holdings: Sequence[Holding]) -> list[bool]:
    """Return whether each holding has the usual key types, lengths and curves."""
    if _one_key_each(holdings):
        return _forms_of_one(holdings)
    return _forms_of_many(holdings)


def usual_materials(holdings: Sequence[Holding]) -> list[bool | None]:
    """Return whether each holding has the usual fingerprints; None for one that cannot be compared."""
    return _compare_digests(holdings, _material_digest)


def usual_proofs(holdings: Sequence[Holding]) -> list[bool | None]:
    """Return whether each holding has the usual proofs; None for one that cannot be compared."""
    return _compare_digests(holdings, _proof_digest)


def usual_attributes(holdings: Sequence[Holding], ignored: frozenset[str]) -> tuple[list[bool], tuple[str, ...]]:
    """Return whether each holding has the usual attributes, and the names of the attributes that differ."""
    if _one_key_each(holdings):
        return _attributes_of_one(holdings, ignored)
    return _attributes_of_many(holdings, ignored)


def _one_key_each(holdings: Sequence[Holding]) -> bool:
    """Return whether every replica holds exactly one key under this identity."""
    return all(len(holding) == 1 for holding in holdings)


def _most_common[T: Hashable](values: Iterable[T]) -> T | None:
    """Return the most common value; None if there is a tie for first place, or no value."""
    commonest = Counter(values).most_common(2)
    if len(commonest) == 2 and commonest[0][1] == commonest[1][1]:
        return None
    if commonest:
        return commonest[0][0]
    return None


def _forms_of_one(holdings: Sequence[Holding]) -> list[bool]:
    """Implement `usual_forms` for holdings of one key. A type, length or curve that is not reported is skipped."""
    forms = [(holding[0].key_type, holding[0].bits, holding[0].curve) for holding in holdings]
    usual_form = [_most_common(value for value in values if value) for values in zip(*forms, strict=True)]
    return [
        all(not value or value == usual_value for value, usual_value in zip(form, usual_form, strict=True))
        for form in forms
    ]


def _forms_of_many(holdings: Sequence[Holding]) -> list[bool]:
    """Implement `usual_forms` for holdings of several keys. Lengths are compared only if all are reported."""
    types = [tuple(sorted(key.key_type for key in holding)) for holding in holdings]
    has_sizes = [all(key.bits or key.curve for key in holding) for holding in holdings]
    sizes = [tuple(sorted(key.algorithm for key in holding)) for holding in holdings]
    usual_type = _most_common(types)
    usual_size = _most_common(size for size, has_size in zip(sizes, has_sizes, strict=True) if has_size)
    return [
        kind == usual_type and (not has_size or size == usual_size)
        for kind, size, has_size in zip(types, sizes, has_sizes, strict=True)
    ]


class _Digests(NamedTuple):
    """The digests of a holding. Only digests that were made in the same way can be compared."""

    kinds: tuple[str, ...]
    """How the digests were made."""
    definitions: tuple[str, ...]
    """The vendor that defines them. Digests of two vendors can show that keys are equal, never that they differ."""
    digests: tuple[bytes, ...]


def _compare_digests(
    holdings: Sequence[Holding], digest_of: Callable[[Key], tuple[str, str, bytes]]
) -> list[bool | None]:
    """Return whether each holding has the usual digests; None for one that cannot be compared.

    A holding is False only if it deviates among those with the same kind of digest and the same vendor. It is True if
    it matches the usual digests of the most common kind, whatever the vendor. So two tokens of different vendors with
    equal check values are both True, and with unequal ones both None.
    """
    records = [_digests(sorted(map(digest_of, holding))) for holding in holdings]
    usual_kinds = _most_common(record.kinds for record in records)
    usual_by_kinds = _usual_by_group(records, lambda record: record.kinds)
    usual_by_definition = _usual_by_group(records, lambda record: (record.kinds, record.definitions))

    def is_usual(record: _Digests) -> bool | None:
        if record.digests != usual_by_definition[record.kinds, record.definitions]:
            return False
        if record.kinds == usual_kinds and record.digests == usual_by_kinds[record.kinds]:
            return True
        return None

    return [is_usual(record) for record in records]


def _usual_by_group(
    records: Sequence[_Digests], group_of: Callable[[_Digests], Hashable]
) -> dict[Hashable, tuple[bytes, ...] | None]:
    """Return the most common digests in each group of comparable holdings."""
    groups: dict[Hashable, list[tuple[bytes, ...]]] = {}
    for record in records:
        groups.setdefault(group_of(record), []).append(record.digests)
    return {group: _most_common(digests) for group, digests in groups.items()}


def _digests(parts: Sequence[tuple[str, str, bytes]]) -> _Digests:
    return _Digests(
        kinds=tuple(kind for kind, _, _ in parts),
        definitions=tuple(definition for _, definition, _ in parts),
        digests=tuple(digest for _, _, digest in parts),
    )


def _material_digest(key: Key) -> tuple[str, str, bytes]:
    """Return a key's fingerprint as its kind, the vendor that defines it, and its digest."""
    if key.material:
        return (key.material.kind, key.material.by, key.material.digest)
    return _NO_DIGEST


def _proof_digest(key: Key) -> tuple[str, str, bytes]:
    """Return a key's proof as the operation that was used, no vendor, and the digest of the result."""
    if key.proof and key.proof.kind is ProofKind.DIGEST:
        return (key.proof.how, "", key.proof.value)
    return _NO_DIGEST


_NO_DIGEST = ("", "", b"")


def _attributes_of_one(holdings: Sequence[Holding], ignored: frozenset[str]) -> tuple[list[bool], tuple[str, ...]]:
    """Implement `usual_attributes` for holdings of one key, attribute by attribute."""
    reported_attributes = [(holding[0].attributes, holding[0].unknown) for holding in holdings]
    if reported_attributes.count(reported_attributes[0]) == len(reported_attributes):
        return [True] * len(reported_attributes), ()
    names = frozenset[str]().union(*(attributes for attributes, _ in reported_attributes)) - ignored
    unusual_replicas: set[int] = set()
    drift = []
    for name in sorted(names):
        values = {
            index: name in attributes
            for index, (attributes, unknown) in enumerate(reported_attributes)
            if name not in unknown
        }
        usual_value = _most_common(values.values())
        differing_replicas = {index for index, value in values.items() if value != usual_value}
        if differing_replicas:
            drift.append(name)
            unusual_replicas |= differing_replicas
    return [index not in unusual_replicas for index in range(len(reported_attributes))], tuple(drift)


def _attributes_of_many(holdings: Sequence[Holding], ignored: frozenset[str]) -> tuple[list[bool], tuple[str, ...]]:
    """Implement `usual_attributes` for holdings of several keys, which are matched by their fingerprints.

    An attribute that one of the keys does not report is not compared.
    """
    keys = [key for holding in holdings for key in holding]
    left_out = ignored.union(*(key.unknown for key in keys))
    descriptions = [
        tuple(sorted((_material_digest(key), tuple(sorted(key.attributes - left_out))) for key in holding))
        for holding in holdings
    ]
    # Only holdings with the same fingerprints are compared with each other.
    groups = [tuple(fingerprint for fingerprint, _ in parts) for parts in descriptions]
    usual_by_group = {
        group: _most_common(
            parts for parts, other_group in zip(descriptions, groups, strict=True) if other_group == group
        )
        for group in {*groups}
    }
    is_usual = [parts == usual_by_group[group] for parts, group in zip(descriptions, groups, strict=True)]
    if all(is_usual):
        return is_usual, ()
    true_on_all = frozenset.intersection(*(key.attributes for key in keys))
    true_on_any = frozenset[str]().union(*(key.attributes for key in keys))
    return is_usual, tuple(sorted(true_on_any - true_on_all - left_out))
