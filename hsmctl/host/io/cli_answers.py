"""Parses the output of AWS's cloudhsm-cli into HSMs, users, trust anchors, quorum data and keys.

`answer` finds the "envelope", the JSON object with `error_code` and `data`, and raises the command's error or returns
the data. The other public functions each convert the data of one command. Prompts and log lines can surround the JSON,
and some failures are printed as `Error: "..."` without JSON; such output becomes an error with the original text.

Releases of Client SDK 5 and pages of the user guide (cloudhsm_cli-reference) differ: strings for booleans, numbers in
objects, missing members. All known forms are read, and unknown members are kept. Nothing is guessed: unreadable JSON, a
missing list or an entry without its name is an error, never an empty answer.
"""

import base64
import json
import logging
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import DeviceError, HsmctlError, Unreachable
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import CliMode
from hsmctl.host.rules.cli_messages import as_error
from hsmctl.host.rules.mtls import Anchor
from hsmctl.host.rules.quorum import QuorumToken, approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT, UNKNOWN, HsmInfo, HsmUser

_ESCAPE = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[()][0-9A-Za-z]|[=>78cDEHMNOZ])")
"""Terminal control sequences: CSI, OSC and short ones (ECMA-48)."""
_LOG_LINE = r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d\S* +\[?(?:TRACE|DEBUG|INFO|WARN|ERROR)\b"
_PANIC = r"thread '[^'\n]*'(?: \(\d+\))? panicked at "
_BACKTRACE = r"note: (?:run with|Some details)"
LOG_START = re.compile(f"{_LOG_LINE}|{_PANIC}|{_BACKTRACE}")
"""Matches the start of a log line or panic, which cloudhsm-cli prints at any time without a log file."""
_MESSAGE = rf"(?:{_LOG_LINE}.*|{_PANIC}(?:(?:[^\n>]*\n)+?{_BACKTRACE}.*|.*:\n.*|.*[^:\n])|{_BACKTRACE}.*)\n"
"""Matches one whole message with its line end: a log line, a Rust panic, or the note on backtraces after a panic. A
panic runs up to that note if one follows. Otherwise it has two lines if the first ends with a colon, and else one."""
_BETWEEN_ANSWERS = re.compile(rf'^([^"\n]{{0,200}}?[>:] ?)??(?:(?(1)\n?){_MESSAGE})+', re.MULTILINE)
"""Matches log messages at the start of a line or after a prompt or question, so never in a key's label. Group 1 is the
optional prompt: a short text without double quotes that ends with `>` or `:`. Only after a prompt may a line break
precede a message."""
_STARTUP_ERROR = re.compile(r"^\s*Error: *(.*)$", re.MULTILINE)
_OBJECT = re.compile(r'\{\s*"')
_MAX_BROKEN_OBJECTS = 100
"""How many unreadable objects are skipped; each of them costs a pass over the whole text."""
_DECODER = json.JSONDecoder()


def bug_report_advice(cluster_id: str) -> str:
    """Return the next step if a cluster does not behave as hsmctl assumes."""
    report = Command("doctor", cluster=cluster_id, options={"--out": "report.json"})
    return "update hsmctl, or write a bug report: " + report


BUG_REPORT = bug_report_advice(SAME_CLUSTER)


class UnknownFormat(Unreachable):
    """cloudhsm-cli gave an answer that hsmctl cannot parse."""

    def __init__(self, what: str, why: str = "", hint: str = BUG_REPORT) -> None:
        super().__init__(what, why, hint)


@dataclass(frozen=True, slots=True)
class CliAnswer:
    """The data of a successful answer: a text, an object, or nothing."""

    data: Any = None

    @property
    def members(self) -> dict[str, Any]:
        """The members of an object; empty if the answer is a text or nothing."""
        return self.data if isinstance(self.data, dict) else {}


@dataclass(frozen=True, slots=True)
class CliExchange:
    """One piece of cloudhsm-cli's output: at its start, after a command, or after a reply to a question."""

    command: str
    """The command without its options, or `cloudhsm-cli interactive` for the start of a session."""
    printed: str
    """The output, including control sequences and names of users and keys, but without passwords."""
    seconds: float
    mode: CliMode


type CliListener = Callable[[CliExchange], None]
"""A function that is shown every piece of cloudhsm-cli's output, for example to record it for `doctor`."""


def ignore_exchange(_: CliExchange) -> None:
    """Do nothing. This is the default listener, for callers that need only the answers."""


def command_name(line: str) -> str:
    """Return a command without its options."""
    return " ".join(line.split(" --", maxsplit=1)[0].split())


def without_password(text: str, *passwords: Secret) -> str:
    """Return the text with asterisks in place of these passwords."""
    for password in filter(None, (password.reveal() for password in passwords)):
        text = text.replace(password, "***")
    return text


def answer(what: str, stdout: str, stderr: str = "") -> CliAnswer:
    """Parse the answer of a command; `what` names the command in errors.

    Raises:
        Unreachable: the output contains no readable answer.
        HsmctlError: the command failed; the type depends on its message.
    """
    envelope = find_envelope(stdout) or find_envelope(stderr)
    if envelope is None:
        raise _error_without_envelope(what, stdout, stderr)
    code = envelope["error_code"]
    data = envelope.get("data")
    if isinstance(code, bool) or not isinstance(code, int):
        raise UnknownFormat(f"{what}: unreadable answer", f"error_code is {code!r}")
    if code != 0:
        raise as_error(what, _failure_message(data) or f"error_code {code}")
    return CliAnswer(data)


def find_envelope(text: str) -> dict[str, Any] | None:
    """Return the first JSON object with an error_code, even if a log line was printed into the middle of it."""
    return next(envelopes(text), None) or next(envelopes(re.sub(_MESSAGE, "", strip_terminal_codes(text))), None)


def control_sequences(text: str) -> list[str]:
    """Return the terminal control sequences in a text."""
    return _ESCAPE.findall(text)


def envelopes(text: str) -> Iterator[dict[str, Any]]:
    """Every JSON object with an error_code in a text, in order."""
    plain = strip_terminal_codes(text)
    end = 0
    broken = 0
    while broken < _MAX_BROKEN_OBJECTS:
        start = _OBJECT.search(plain, end)
        if start is None:
            return
        document, end = _object_at(plain, start.start())
        if document is None:
            broken += 1
        elif isinstance(document, dict) and "error_code" in document:
            yield document


def strip_terminal_codes(text: str) -> str:
    """Remove terminal control sequences, normalize line ends, and join lines that end with a backslash."""
    return _ESCAPE.sub("", text).replace("\r\n", "\n").replace("\r", "\n").replace("\\\n", "")


def without_log(text: str) -> str:
    """Remove log lines and panics from a text that has no terminal control sequences.

    A prompt or question in front of a log line, which is group 1 of the pattern, is kept.
    """
    if LOG_START.search(text):
        return _BETWEEN_ANSWERS.sub(r"\1", text)
    return text


def _object_at(text: str, index: int) -> tuple[object, int]:
    """Parse the JSON value at this index, and return it and the index after it; None if it is invalid."""
    try:
        return _DECODER.raw_decode(text, index)
    except ValueError, RecursionError:
        return None, index + 1


def _failure_message(data: object) -> str:
    """The message of a failure."""
    if isinstance(data, str):
        return data
    if data is None:
        return ""
    return json.dumps(data)


def _error_without_envelope(what: str, stdout: str, stderr: str) -> HsmctlError:
    """The error of a command that printed no JSON. The cause is its configuration, connection or arguments."""
    text = strip_terminal_codes(f"{stderr}\n{stdout}")
    lines = [line.strip() for line in (without_log(text).strip() or text).splitlines() if line.strip()]
    early_error = _STARTUP_ERROR.search("\n".join(lines))
    if early_error:
        return as_error(what, early_error[1].strip().strip('"'))
    if not lines:
        return Unreachable(what, "it printed nothing", Command("client check", cluster=SAME_CLUSTER))
    error = as_error(what, " ".join(lines[:5]))
    # Without JSON the command has not reached an HSM, so it cannot be an error of the device.
    if not isinstance(error, DeviceError):
        return error
    return Unreachable(what, error.why, Command("client check", cluster=SAME_CLUSTER))


_logger = logging.getLogger(__name__)


def hsms(answer: CliAnswer) -> tuple[HsmInfo, ...]:
    """Parse `cluster hsm-info`, which lists the HSMs that the host is connected to."""
    return tuple(
        HsmInfo(
            serial=_text(entry, "serial-number"),
            vendor=_text(entry, "vendor"),
            model=_text(entry, "model"),
            firmware=".".join(filter(None, (_text(entry, f"firmware-version-{part}") for part in ("major", "minor")))),
            fips=_text(entry, "fips-state"),
            more=_unknown_members(entry, _HSM_MEMBERS),
        )
        for entry in _entries(answer, "hsms")
    )


def users(answer: CliAnswer) -> tuple[HsmUser, ...]:
    """Parse `user list`. A missing flag becomes `unknown`, which counts as a problem.

    Here and below, `coverage` is cloudhsm-cli's word for whether all connected HSMs have the item (`full` or
    `inconsistent`), and `more` keeps the JSON members that hsmctl does not know.
    """
    return tuple(
        HsmUser(
            name=_required_text(entry, "username", "users").lower(),
            role=_text(entry, "role") or UNKNOWN,
            locked=_flag(entry.get("locked")),
            mfa=_factor_status(entry.get("mfa")),
            quorum=_factor_status(entry.get("quorum")),
            coverage=_text(entry, "cluster-coverage") or UNKNOWN,
            more=_unknown_members(entry, _USER_MEMBERS),
        )
        for entry in _entries(answer, "users")
    )


def anchors(answer: CliAnswer) -> tuple[Anchor, ...]:
    """Parse `cluster mtls list-trust-anchors`."""
    return tuple(_anchor(entry) for entry in _entries(answer, "trust_anchors"))


def enforcement(answer: CliAnswer) -> str:
    """Parse `cluster mtls get-enforcement`: `none`, `cluster`, or a level that a later release adds."""
    level = answer.members.get("mtls-enforcement-level")
    if not isinstance(level, str):
        raise _unreadable_error("mtls-enforcement-level")
    return level.lower()


def quorum_tokens(answer: CliAnswer) -> tuple[QuorumToken, ...]:
    """Parse `quorum token-sign list`, which has the open tokens for admin commands and for keys."""
    return tuple(
        QuorumToken(
            user=_required_text(entry, "username", "tokens").lower(),
            service=_text(entry, "service"),
            required=_number(entry.get("approvals-required")),
            approvals=_number(entry.get("number-of-approvals")),
            seconds=_number(entry.get("token-timeout-seconds")),
            coverage=_text(entry, "cluster-coverage"),
            key_reference=_text(entry, "key-reference"),
            more=_unknown_members(entry, _TOKEN_MEMBERS),
        )
        for entry in _entries(answer, "tokens")
    )


def open_tokens(ask: Callable[[str], CliAnswer]) -> tuple[QuorumToken, ...] | None:
    """List the open quorum tokens; None if that fails, as releases differ in who may list them.

    Args:
        ask: Runs a command line of cloudhsm-cli and returns its answer.
    """
    try:
        return quorum_tokens(ask("quorum token-sign list"))
    except HsmctlError as error:
        _logger.info("the open tokens are unknown: %s", error)
        return None


def quorum_values(answer: CliAnswer) -> dict[str, int | None]:
    """Parse `quorum token-sign list-quorum-values` into approvals by service; None for a non-number."""
    if not answer.members:
        raise _unreadable_error("quorum values")
    return {service: _approvals_needed(value) for service, value in answer.members.items()}


def _approvals_needed(value: object) -> int | None:
    """Convert a quorum value to the approvals that it needs: 0 for CloudHSM's 1, which means off."""
    number = _number(value)
    if number is None:
        return None
    return approvals(number)


def token_path(answer: CliAnswer) -> str:
    """Return the token file's path from `quorum token-sign generate`; AWS documents two names for it."""
    path = answer.members.get("path", answer.members.get("filepath"))
    if not isinstance(path, str) or not path:
        raise _unreadable_error("path")
    return path


def signature(answer: CliAnswer) -> bytes:
    """Return the signature in the answer of `crypto sign`."""
    try:
        return base64.b64decode(_required_text(answer.members, "signature", "crypto sign"), validate=True)
    except ValueError as error:
        raise _unreadable_error("signature") from error


def reported_key(entry: Mapping[str, Any]) -> ReportedKey:
    """Parse one entry of `key list`. An admin sees only the reference and the label.

    `differing` names the attributes for which cloudhsm-cli prints `inconsistent`, because the HSMs disagree. A quorum
    value that is no number becomes None. A missing one becomes 0 for managing, but None for using, because not every
    release prints that value. A key counts as a token key, and not a session key, unless its attribute `token` is
    false.
    """
    info = _members(entry, "key-info")
    attributes = _members(entry, "attributes")
    quorum = _members(info, "key-quorum-values")
    return ReportedKey(
        reference=_required_text(entry, "key-reference", "matched_keys"),
        label=_text(attributes, "label"),
        key_type=_text(attributes, "key-type"),
        object_class=_text(attributes, "class"),
        check_value=_text(attributes, "check-value"),
        coverage=_text(info, "cluster-coverage") or UNKNOWN,
        owners=_coverages(info.get("key-owners")),
        shared=_coverages(info.get("shared-users")),
        differing=tuple(sorted(name for name, value in attributes.items() if value == INCONSISTENT)),
        attributes=attributes,
        manage_quorum=_number(quorum.get("manage-key-quorum-value", 0)),
        use_quorum=_number(quorum.get("use-key-quorum-value")),
        token=_flag(attributes.get("token")) != "false",
        more=_unknown_members(entry, _KEY_MEMBERS),
    )


class KeyPages:
    """Collects the pages of `key list`, and proves that no key has slipped between them.

    A page token is an offset, so a deletion moves a key that is not listed yet onto a page that was read already. Each
    page therefore starts a little before the end of the last one, and must begin with a key that is listed. If it does
    not, it is read again from an earlier offset.
    """

    def __init__(self) -> None:
        self.entries: dict[str, Mapping[str, Any]] = {}
        """The listed keys, by key-reference. A key that is listed twice counts once."""
        self.total: int | None = None
        """The total number of keys on the last page."""
        self._last_page: Collection[str] = ()
        self._start = 0
        self._overlap = 0
        self._pages_without_news = 0
        self._may_have_slipped = False
        self._are_all_joined = True
        """Whether each page has continued the earlier ones in the same order, and the last has reached the total."""

    @property
    def missed(self) -> int:
        """How many keys the listing may lack, not counting those that were created while it ran."""
        if self._are_all_joined:
            return 0
        return max((self.total or 0) - len(self.entries), int(self._may_have_slipped))

    def take(self, answer: CliAnswer) -> str | None:
        """Add a page, and return the `--starting-token` of the next one; None after the last."""
        page = {
            _required_text(entry, "key-reference", "matched_keys"): entry for entry in _entries(answer, "matched_keys")
        }
        total = _number(answer.members.get("total_key_count"))
        deleted = max(0, (self.total or 0) - (total or 0))
        self.total = total
        if self._start and self._overlap and next(iter(page), None) not in self.entries:
            return self._step_back(deleted)
        repeated = [reference for reference in page if reference in self._last_page]
        if repeated != [reference for reference in self._last_page if reference in page]:
            self._are_all_joined = False
        if deleted and not self._overlap:
            self._may_have_slipped = True
        has_news = not page.keys() <= self.entries.keys()
        self.entries |= page
        self._last_page = page.keys()
        return self._next_token(answer.members.get("next_token"), len(page), has_news=has_news)

    def _next_token(self, token: object, page_size: int, *, has_news: bool) -> str | None:
        """Return where to go on after a page that named this token."""
        end = self._start + page_size
        if token in (None, ""):
            if end < (self.total or 0):
                self._are_all_joined = False
            return None
        self._pages_without_news = 0 if has_news else self._pages_without_news + 1
        if _number(token) == end and page_size > 1 and self._pages_without_news < _MOST_PAGES_WITHOUT_NEWS:
            self._overlap = max(1, page_size // _KEYS_PER_REPEATED_KEY)
            self._start = end - self._overlap
            return str(self._start)
        # The pages cannot overlap, so only the totals show whether keys have slipped.
        self._are_all_joined = False
        self._overlap = 0
        self._start = end
        if has_news:
            return str(token)
        self._may_have_slipped = True
        return None

    def _step_back(self, deleted: int) -> str:
        """Return an earlier offset for a page that has left a gap. The step doubles, so it ends at the first key."""
        self._overlap *= 2
        self._start = max(0, self._start - deleted - self._overlap)
        return str(self._start)


_KEYS_PER_REPEATED_KEY = 100
"""A page of 1,000 keys repeats 10 of the last page, so that a few deletions cost no further command."""
_MOST_PAGES_WITHOUT_NEWS = 20
"""After this many pages in a row without a new key, a listing ends as incomplete."""
_HSM_MEMBERS = ("serial-number", "vendor", "model", "firmware-version-major", "firmware-version-minor", "fips-state")
_USER_MEMBERS = ("username", "role", "locked", "mfa", "quorum", "cluster-coverage")
_ANCHOR_MEMBERS = ("certificate-reference", "certificate", "cluster-coverage")
_KEY_MEMBERS = ("key-reference", "key-info", "attributes")
_TOKEN_MEMBERS = (
    *("username", "service", "approvals-required", "minimum-token-count", "number-of-approvals"),
    *("token-timeout-seconds", "cluster-coverage", "key-reference"),
)


def _anchor(entry: Mapping[str, Any]) -> Anchor:
    return Anchor(
        reference=_required_text(entry, "certificate-reference", "trust_anchors"),
        certificate=_text(entry, "certificate"),
        coverage=_text(entry, "cluster-coverage") or UNKNOWN,
        more=_unknown_members(entry, _ANCHOR_MEMBERS),
    )


def _entries(answer: CliAnswer, name: str) -> Iterator[Mapping[str, Any]]:
    """The objects in a list.

    Raises:
        Unreachable: there is no such list, or it contains other values.
    """
    entries = answer.members.get(name)
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise _unreadable_error(name)
    return iter(entries)


def _members(entry: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    """The member as an object; empty if it is missing or not an object."""
    value = entry.get(name)
    return value if isinstance(value, dict) else {}


def _coverages(users: object) -> dict[str, str]:
    """Coverage by user; missing values become `unknown`."""
    if not isinstance(users, list):
        return {}
    entries = [entry for entry in users if isinstance(entry, dict)]
    return {_text(entry, "username") or UNKNOWN: _text(entry, "key-coverage") or UNKNOWN for entry in entries}


def _required_text(entry: Mapping[str, Any], name: str, where: str) -> str:
    if not _text(entry, name):
        raise _unreadable_error(f"{name} of {where}")
    return _text(entry, name)


def _text(entry: Mapping[str, Any], name: str) -> str:
    """The member as text; empty if it is missing or not text."""
    value = entry.get(name)
    return value if isinstance(value, str) else ""


def _flag(value: object) -> str:
    """Normalize a boolean that may be a string to `true`, `false`, `inconsistent`, `unknown` or another word."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, str) and value:
        return value.lower()
    return UNKNOWN


def _factor_status(value: object) -> str:
    """Return the status of a user's MFA or quorum registration, from its list of `{"status": ...}`.

    An empty list, or a missing member as in older releases, means none and gives an empty text. Entries with different
    statuses give `inconsistent`.
    """
    if value in (None, []):
        return ""
    if not isinstance(value, list):
        return UNKNOWN
    statuses = {_status(entry) for entry in value}
    if len(statuses) == 1:
        return statuses.pop()
    return INCONSISTENT


def _status(entry: object) -> str:
    if isinstance(entry, dict):
        return str(entry.get("status", UNKNOWN))
    return UNKNOWN


def _number(value: object) -> int | None:
    """A number, also as {"value": n} or as a string; None if it is not a number."""
    if isinstance(value, Mapping):
        value = value.get("value")
    if isinstance(value, str) and value.isascii() and value.isdigit() and len(value) < 20:
        return int(value)
    if isinstance(value, int) and not isinstance(value, bool):
        return value
    return None


def _unknown_members(entry: Mapping[str, Any], known_names: Collection[str]) -> Mapping[str, object]:
    """The unknown members, unchanged."""
    return {name: value for name, value in entry.items() if name not in known_names}


def _unreadable_error(what: str) -> Unreachable:
    return UnknownFormat("cloudhsm-cli's answer cannot be read", f"it has no readable {what}")
