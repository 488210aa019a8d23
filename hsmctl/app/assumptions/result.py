"""The result of testing one assumption about CloudHSM, and the functions with which the tests create it.

`hsmctl doctor` shows each result as a row. The sentence in `says` also goes into bug reports that leave the company, so
it may contain only fixed words, numbers, and texts that match a narrow pattern. Everything else belongs in `detail`.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace

from hsmctl.base.errors import DeviceError, ExitCode, HsmctlError, TimedOut
from hsmctl.base.findings import FindingLevel
from hsmctl.host.io.cli_answers import BUG_REPORT, UnknownFormat

_REASONS = {
    ExitCode.USAGE: "a setting is invalid or missing",
    ExitCode.CONFLICT: "a prerequisite is missing",
    ExitCode.DEVICE: "the HSM returned an error",
}


@dataclass(frozen=True, slots=True)
class Tested:
    """Whether an assumption holds: OK if it does, BAD if not, WARN if in part, UNKNOWN if it was not tested."""

    level: FindingLevel
    says: str
    """The result as a sentence, without names, ids or secrets."""
    fix: str = ""
    """The next step for the operator; empty if there is none."""
    detail: str = ""
    """The text of an error, which may contain names and ids."""
    seconds: float = 0.0
    """How long the test took."""


def holds(says: str) -> Tested:
    """Return the result for an assumption that is right."""
    return Tested(FindingLevel.OK, says)


def wrong(says: str, detail: str = "") -> Tested:
    """Return the result for an assumption that is wrong, which only a new hsmctl can fix."""
    return Tested(FindingLevel.BAD, says, BUG_REPORT, detail)


def not_tested(why: str, fix: str = "") -> Tested:
    """Return the result for an assumption that could not be tested."""
    return Tested(FindingLevel.UNKNOWN, "not tested: " + why, fix)


def result_of_error(error: HsmctlError) -> Tested:
    """Return the result of a test that raised an error.

    An answer that hsmctl cannot parse disproves the assumption. Any other error leaves it untested.
    """
    if isinstance(error, UnknownFormat):
        return wrong("an answer of cloudhsm-cli has an unknown format", str(error))
    why = _REASONS.get(error.exit_code, "there was no usable answer")
    if error.exit_code is ExitCode.DENIED:
        why = f"{denied_action(error)} was denied"
    if isinstance(error, TimedOut):
        why = "timed out"
    if isinstance(error, DeviceError) and (code := join_matching(r"CKR_[A-Z_]{1,40}", [error.ckr])):
        why += f", {code}"
    return replace(not_tested(why, error.hint), detail=str(error))


def denied_action(error: HsmctlError) -> str:
    """Return the IAM action that an error names, or "access" if it names none."""
    services = "cloudhsm|cloudwatch|cloudtrail|logs|kms|ec2|secretsmanager|ssm"
    return join_matching(rf"(?:{services}):[A-Z][A-Za-z]+", error.what.split()[:1]) or "access"


def join_matching(pattern: str, texts: Iterable[str]) -> str:
    """Sort and join the texts that match a pattern, and drop the others, which may be names or ids."""
    return ", ".join(sorted(text for text in texts if re.fullmatch(pattern, text)))
