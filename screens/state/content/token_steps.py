"""Suggests the next step on the Sync screen for a key that differs between PKCS#11 tokens.

Such tokens belong to no cluster, so the advice for clusters (block deletions, contact AWS Support) does not apply. A
key that is only missing is copied, or restored from a backup if it is not extractable. Any other difference is left to
the operator.
"""

from collections.abc import Sequence

from hsmctl.base.command import Command
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.pkcs11_uri import uri_to_type


def token_steps(row: ComparedKey, names: Sequence[str]) -> tuple[NextStep, ...]:
    """Return the next step for a key that differs between tokens.

    No copy is advised if a value or attribute differs, if the lacking tokens have the same value under another name
    (`renamed`), or if one token has several keys of this name (`shared` above 1). Otherwise the first token that has
    the key is the source, and the first that lacks it the target.

    Args:
        row: The comparison of the key, with one cell for each token.
        names: The names of the tokens, in the order of the cells.
    """
    lacking_tokens = [name for name, cell in zip(names, row.cells, strict=True) if cell in (Cell.MISSING, Cell.HEALING)]
    only_missing = not {Cell.DIFFERENT, Cell.ATTRIBUTES} & set(row.cells)
    if not (lacking_tokens and only_missing) or row.renamed or row.shared > 1:
        return (NextStep(StepAction.REPAIR, "Find out which copy is right", "hsmctl cannot tell.", due=True),)
    source, key = next((name, keys[0]) for name, keys in zip(names, row.holdings, strict=True) if keys)
    is_protected = key.identity.object_class in (ObjectClass.SECRET, ObjectClass.PRIVATE)
    if is_protected and "extractable" not in key.attributes:
        explanation = f"It is not extractable, so it cannot be copied from {source}."
        return (NextStep(StepAction.REPAIR, f"Restore it on {lacking_tokens[0]} from a backup", explanation, due=True),)
    copy_command = Command(
        "key copy", uri_to_type(key.identity), cluster=None, options={"--from": source, "--to": lacking_tokens[0]}
    )
    explanation = f"From {source}; the plan comes first."
    return (NextStep(StepAction.REPAIR, f"Copy it to {lacking_tokens[0]}", explanation, copy_command, due=True),)
