"""Creates a copy on its target, and makes sure that it is as restricted as the original."""

from collections.abc import Callable

from hsmctl.base.command import waive
from hsmctl.base.errors import DeviceError
from hsmctl.change.rules.interlock import BREAK_WAIVER
from hsmctl.change.rules.plan import Step
from hsmctl.key.creating.excess_rights import missing_constraints, reject_new_key, remove_excess_rights
from hsmctl.key.rules.copy_rules import CopyRestrictions, copy_template, weaker_templates
from hsmctl.key.rules.rights import as_words, excess_rights, restrictions_of
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_data import Template

_TEMPLATE_REFUSALS = (
    "CKR_ATTRIBUTE_TYPE_INVALID",
    "CKR_ATTRIBUTE_VALUE_INVALID",
    "CKR_ATTRIBUTE_READ_ONLY",
    "CKR_TEMPLATE_INCONSISTENT",
)
_LESS_RESTRICTED = "use another cluster or token; or for a less restricted copy, " + waive(BREAK_WAIVER, "add")


def create_copy(token: Token, step: Step, original: Key, values: Template, create: Callable[[Template], Key]) -> Key:
    """Create and check a copy. With the override, it gets as many of the restrictions as the target accepts.

    Args:
        values: What the template needs beside the original's names, uses and restrictions.
    """
    inputs = CopyRestrictions.of(step.inputs)
    constraints = {name: bytes.fromhex(value) for name, value in inputs.wanted.items()}
    template = {**_template_for(token, original), **constraints, **values}
    refusals = []
    for attempt in (template, *(weaker_templates(template, original) if inputs.allow_break else ())):
        try:
            copy = create(attempt)
        except DeviceError as error:
            refusals.append(error)
            if error.ckr not in _TEMPLATE_REFUSALS:
                break
        else:
            check_copy(token, step, original, copy)
            return copy
    refusal = refusals[-1]
    restrictions = ", ".join(filter(None, (as_words(restrictions_of(original)), *constraints)))
    if inputs.allow_break or original.is_certificate or not restrictions:
        raise refusal
    why = f"{refusal.why}; the copy must have {restrictions}, which the target may not support"
    hint = _LESS_RESTRICTED if refusal.ckr in _TEMPLATE_REFUSALS else refusal.hint
    raise DeviceError(refusal.what, why, hint, ckr=refusal.ckr) from refusal


def check_copy(token: Token, step: Step, original: Key, copy: Key, *, delete: bool = True) -> None:
    """Raise an error if a copy has another length than its original, or more rights that cannot be removed.

    Args:
        delete: Delete the copy in that case.
    """
    if original.bits and copy.bits and original.bits != copy.bits:
        why = f"the copy has {copy.bits} bits instead of {original.bits}, because the target pads unwrapped keys"
        hint = "copy only keys whose length is a multiple of 8 bytes"
        raise reject_new_key(token, copy, f"cannot copy {original.identity}", why, hint, delete=delete)
    template = _template_for(token, original)
    restrictions = {name: template[name] for name in restrictions_of(original) if name in template}
    copy = remove_excess_rights(token, copy, template, delete=delete, optional=restrictions)
    inputs = CopyRestrictions.of(step.inputs)
    lacking = {name: value for name, value in excess_rights(copy, restrictions).items() if name in restrictions}
    missing = ", ".join(filter(None, (as_words(lacking), *missing_constraints(token, copy, inputs.wanted))))
    if missing and not inputs.allow_break:
        what = f"{copy.identity.object_class} {copy.identity} has more permissions than requested"
        why = f"the PKCS#11 library does not apply {missing}"
        raise reject_new_key(token, copy, what, why, _LESS_RESTRICTED, delete=delete)


def _template_for(token: Token, original: Key) -> Template:
    return copy_template(original, to_cloudhsm=token.objects.describe().is_cloudhsm)
