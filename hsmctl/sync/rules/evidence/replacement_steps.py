"""The steps that replace HSMs which lack a key: the one repair that does not need AWS Support."""

from __future__ import annotations

from collections.abc import Mapping

from hsmctl.base.command import Command
from hsmctl.base.text_format import counted
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction, some_hsms

_NOT_PRESCRIBED = "AWS does not prescribe this."
_IF_IT_LACKS = "If the new HSM lacks it too, keep the hold, and add another or wait for AWS Support."
_IF_REFUSED = "It is refused until a reading of each HSM, or counts of every owner's keys, show the key on another."


def replacement_steps(cluster: str, zones: Mapping[str, str], *, is_listed: bool = True) -> tuple[NextStep, ...]:
    """Add HSMs, check them, and remove the faulty ones, whose zones are given by id; without any, find them first.

    A key that is not listed, because it is another user's, shows only in the counts.
    """
    check = Command("sync check", cluster=cluster)
    check_each_hsm = check.changed(options={"--via": "each-hsm"})
    if not zones:
        says = f"{_NOT_PRESCRIBED} The steps, which need the HSM's id, are in hsmctl help sync."
        return (_step("Or find the HSM that lacks it, to replace that", says, check_each_hsm),)
    faulty = some_hsms(tuple(zones))
    if is_listed:
        verify = _step(
            "Check that the new HSM has the key",
            f"Go on only if the key is missing on {faulty} and on no other HSM. {_IF_IT_LACKS}",
            check_each_hsm,
        )
    else:
        verify = _step(
            "After 15 minutes, check that the new HSM has the key",
            f"Go on only if no HSM but {faulty} is behind. {_IF_IT_LACKS}",
            check,
        )
    return (
        _step(
            f"Or replace {faulty}: first add {counted(len(zones), 'HSM')}",
            f"{_NOT_PRESCRIBED} Old and new HSMs are both billed by the hour until you remove the old.",
            Command("hsm add", cluster=cluster, options={"--zone": tuple(zones.values())}),
        ),
        verify,
        _step(
            "Then release the hold",
            "",
            Command("sync hold release", cluster=cluster, options={"--reason": "a new HSM has the key"}),
        ),
        _step(
            f"Remove {faulty}",
            _IF_REFUSED,
            Command("hsm remove", *zones, cluster=cluster, options={"--allow-unequal": "it lacks a key"}),
        ),
        _step("Check the repaired cluster", "", check),
    )


def _step(title: str, says: str, command: str) -> NextStep:
    return NextStep(StepAction.REPLACE, title, says, command)
