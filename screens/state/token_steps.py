"""What to do about a key in which tokens differ. They belong to no cluster, so there is no hold and no AWS Support."""

from __future__ import annotations

from collections.abc import Sequence

from hsmctl.base.command import Command
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.pkcs11_uri import uri_to_type


def token_steps(row: ComparedKey, names: Sequence[str]) -> tuple[NextStep, ...]:
    """Return the step that repairs a difference, if there is a safe one. `names` are the tokens of the row's cells."""
    lacking = [name for name, cell in zip(names, row.cells, strict=True) if cell in (Cell.MISSING, Cell.HEALING)]
    only_missing = not {Cell.DIFFERENT, Cell.ATTRIBUTES} & set(row.cells)
    if not (lacking and only_missing) or row.renamed or row.shared > 1:
        return (NextStep(StepAction.REPAIR, "Find out which copy is right", "hsmctl cannot tell.", due=True),)
    source, key = next((name, keys[0]) for name, keys in zip(names, row.holdings, strict=True) if keys)
    is_protected = key.identity.object_class in (ObjectClass.SECRET, ObjectClass.PRIVATE)
    if is_protected and "extractable" not in key.attributes:
        says = f"It is not extractable, so it cannot be copied from {source}."
        return (NextStep(StepAction.REPAIR, f"Restore it on {lacking[0]} from a backup", says, due=True),)
    copy = Command("key copy", uri_to_type(key.identity), cluster=None, options={"--from": source, "--to": lacking[0]})
    says = f"From {source}; the plan comes first."
    return (NextStep(StepAction.REPAIR, f"Copy it to {lacking[0]}", says, copy, due=True),)
