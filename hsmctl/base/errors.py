"""The error classes and the exit codes, which scripts rely on and which never change.

    HsmctlError            .what  .why  .hint  .exit_code
    ├── UsageError     2   invalid option, configuration or context
    │   └── Interrupted 130    Ctrl-C at a prompt
    ├── Unreachable    3   no answer: network, timeout, throttling; trying again may help
    │   └── TimedOut       hsmctl's own time limit ended the wait
    ├── Denied         4   credentials, IAM, PIN, quorum, host key, wrong account
    │   ├── PinRefused     the HSM refused a PIN: it is not tried again
    │   └── LoginBlocked   hsmctl did not try a PIN that was refused before
    ├── Conflict       5   not found, exists already, wrong state
    │   ├── NotFound       what was named does not exist
    │   ├── AlreadyExists  the name of what is to be created is in use
    │   ├── OtherCa        not the CA of the cluster
    │   └── NoCustomerCa   neither an option nor the context names the CA's file
    ├── Partial        6   some targets succeeded and some failed
    └── DeviceError    7   the HSM or its PKCS#11 library returned an error; keeps the CKR name

An error is printed as `what: why`, in lower case and without a full stop, followed by a hint with the next step.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from enum import IntEnum
from pathlib import Path
from typing import Any, Self

from hsmctl.base.command import Command


class ExitCode(IntEnum):
    """The exit codes of hsmctl; if several apply, NO comes before PARTIAL, and PARTIAL before UNKNOWN."""

    OK = 0
    NO = 1
    USAGE = 2
    UNKNOWN = 3
    DENIED = 4
    CONFLICT = 5
    PARTIAL = 6
    DEVICE = 7
    BUG = 70
    INTERRUPTED = 130


class HsmctlError(Exception):
    """The base class of all errors that hsmctl raises on purpose.

    `what` names the thing that failed, `why` is the cause, and `hint` is the operator's next step.
    """

    exit_code = ExitCode.UNKNOWN
    reason: str | None = None
    """A stable word by which scripts tell errors with one exit code apart."""
    also: tuple[HsmctlError, ...] = ()
    """What else the job lacks; see `lacking.py`."""
    is_answer_lost = False
    """Whether a session to a host failed while a request was on its way."""
    is_outage = False
    """Whether AWS did not answer for a cause that may pass: a lost connection, throttling or an error of its server."""

    def __init__(self, what: str, why: str = "", hint: str = "") -> None:
        super().__init__(what + ": " + why if why else what)
        self.what = what
        self.why = why
        self.hint = hint

    def as_outage(self, *, when: bool = True) -> Self:
        """Set `is_outage`, and return the error."""
        self.is_outage = when
        return self

    def describe(self) -> dict[str, str | int]:
        """Return the error as JSON values for another process, which calls `restore_error`."""
        return {"what": self.what, "why": self.why, "hint": self.hint, "exit_code": int(self.exit_code)}


class UsageError(HsmctlError):
    """An option, the configuration or the context is invalid."""

    exit_code = ExitCode.USAGE


class NoAwsLocation(UsageError):
    """Neither a context nor the environment names a region, or an endpoint that can be AWS."""


class NothingTyped(UsageError):
    """The operator left a prompt empty, or cancelled its window."""


class Interrupted(UsageError):
    """The user pressed Ctrl-C at a prompt, so what needed the answer was not done."""

    exit_code = ExitCode.INTERRUPTED


class Unreachable(HsmctlError):
    """There was no answer; trying again may help."""

    exit_code = ExitCode.UNKNOWN


class TimedOut(Unreachable):
    """hsmctl's own time limit ended the wait for an answer.

    `fix` is the hint without its advice to raise --timeout.
    """

    def __init__(self, what: str, why: str = "", hint: str = "", *, fix: str = "") -> None:
        super().__init__(what, why, hint)
        self.fix = fix


class Denied(HsmctlError):
    """Access was denied because of credentials, IAM, a PIN, a quorum or a host key."""

    exit_code = ExitCode.DENIED


class PinError(Denied):
    """A PIN is taken to be wrong.

    `unknown_message` is what the login failed with, if hsmctl does not know that message. The PIN may then be right.
    """

    def __init__(self, what: str, why: str = "", hint: str = "", *, unknown_message: str = "") -> None:
        super().__init__(what, why, hint)
        self.unknown_message = unknown_message


class PinRefused(PinError):
    """The HSM or token refused a PIN (CKR_PIN_*); a user has only a few attempts."""


class MfaRequired(Denied):
    """A user has MFA, and the login has no key for it."""


class LoginBlocked(PinError):
    """hsmctl did not try a PIN, because it was refused before."""


class SourceBlocked(LoginBlocked):
    """The team's shared state records that this password was refused."""


class NoAwsCredentials(Denied):
    """No profile, variable or role gives credentials for AWS."""


class Conflict(HsmctlError):
    """The object was not found, exists already, or is in the wrong state."""

    exit_code = ExitCode.CONFLICT


class NotFound(Conflict):
    """What was named does not exist."""

    reason = "not_found"


class AlreadyExists(Conflict):
    """The name of what is to be created is in use."""

    reason = "exists"


class OtherCa(Conflict):
    """A CA did not issue the certificate of the cluster."""


class NoCustomerCa(Conflict):
    """Neither an option nor the context names the file of the customer CA."""


class Partial(HsmctlError):
    """Some targets succeeded and some failed."""

    exit_code = ExitCode.PARTIAL


class DeviceError(HsmctlError):
    """The HSM or its PKCS#11 library returned an error; `ckr` is its name (PKCS#11 section 5.1)."""

    exit_code = ExitCode.DEVICE

    def __init__(self, what: str, why: str = "", hint: str = "", *, ckr: str = "") -> None:
        super().__init__(what, why, hint)
        self.ckr = ckr

    @property
    def is_cut_off(self) -> bool:
        """Whether the connection to the HSM broke, so that the change may have been made despite the error."""
        return self.ckr in ("CKR_DEVICE_ERROR", "CKR_DEVICE_REMOVED", "CKR_SESSION_CLOSED")


def restore_error(description: Mapping[str, Any]) -> HsmctlError:
    """Rebuild an error from the result of `HsmctlError.describe`. The exit code selects its class."""
    kinds: tuple[type[HsmctlError], ...] = (UsageError, Unreachable, Denied, Conflict, Partial, DeviceError)
    kind = next((kind for kind in kinds if kind.exit_code == description.get("exit_code")), HsmctlError)
    return kind(description["what"], description.get("why", ""), description.get("hint", ""))


def reason(error: Exception) -> str:
    """Return an error's message. For an OSError, omit the number and the file name, which the caller has."""
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error)


@contextmanager
def file_errors(path: Path, cannot: str) -> Iterator[None]:
    """Convert an OSError from reading or writing a file into an error of hsmctl.

    Raises Denied if permission is missing, and Unreachable for any other cause, such as a full disk.

    Args:
        cannot: The word that completes "cannot be": "read" or "written".
    """
    try:
        yield
    except PermissionError as error:
        raise Denied(f"{path} cannot be {cannot}", str(error.strerror), Command("doctor", cluster=None)) from error
    except OSError as error:
        raise Unreachable(f"{path} cannot be {cannot}", reason(error), Command("doctor", cluster=None)) from error


@contextmanager
def after_change(done: str) -> Iterator[None]:
    """Raise Partial in place of a Denied or DeviceError, for code that runs after a step's change.

    A plain refusal would be recorded in the journal as if the step had changed nothing.

    Args:
        done: Says what has already changed. The error's message begins with it.
    """
    try:
        yield
    except (Denied, DeviceError) as error:
        raise Partial(f"{done}, but the step could not be finished", str(error), error.hint) from error
