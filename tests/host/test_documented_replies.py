"""Proves that every command of cloudhsm-cli that hsmctl uses is understood in the forms that AWS documents.

The values are invented, the forms are those of the user guide: of older and newer releases, with members left out, with
strings for booleans and numbers, with a prompt before the answer, and with long lines continued after a backslash.
"""

import json
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Conflict, Denied, HsmctlError
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import CliMode
from hsmctl.host.approval import SigningKey
from hsmctl.host.io import cli_answers as read
from hsmctl.host.io.cli_channel import CliChannel
from hsmctl.host.io.cli_modes import ModeChoice
from hsmctl.host.io.cli_session import CliSession
from hsmctl.host.rules.mtls import MtlsEnforcement
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import Role
from hsmctl.token.login import Login

PROMPT = "aws-cloudhsm > "
KEY = SigningKey("PEM", lambda digest: digest)
DIGEST = "A" * 43 + "="
NEW = Secret("a new password")


class Files:
    """The temporary files of a session, in memory. cloudhsm-cli has written a token into each."""

    def __init__(self) -> None:
        self.texts: dict[str, str] = {}

    def new_temporary_path(self) -> str:
        path = f"/tmp/{len(self.texts)}"
        self.texts[path] = json.dumps({"version": "2.0", "tokens": [{"unsigned": DIGEST}], "token": DIGEST})
        return path

    def put(self, text: str) -> str:
        path = self.new_temporary_path()
        self.texts[path] = text
        return path

    def read(self, path: str) -> str:
        return self.texts[path]

    def write(self, path: str, text: str) -> None:
        self.texts[path] = text


class Replies:
    """A terminal on which cloudhsm-cli asks some questions and then gives one reply."""

    def __init__(self, reply: str, questions: tuple[str, ...] = ()) -> None:
        self.sent: list[str] = []
        self._texts = iter([PROMPT, *questions, f"{reply}\n{PROMPT}"])

    def send(self, data: bytes) -> None:
        self.sent.append(data.decode())

    def receive(self, deadline: float) -> bytes:
        return next(self._texts).encode()

    def close(self) -> None:
        pass


def dialog(reply: str, questions: tuple[str, ...] = ()) -> CliChannel:
    terminal = Replies(reply, questions)
    program = SimpleNamespace(client="app1", cluster_option=(), start_interactive=lambda: terminal, run_single=None)
    return CliChannel(program, ModeChoice(CliMode.INTERACTIVE, SystemClock()), SystemClock())


def good(data: object) -> str:
    return json.dumps({"error_code": 0, "data": data}, indent=2)


INFO = {"vendor": "V", "model": "M", "serial-number": "S-1", "firmware-version-major": "2", "fips-state": "2 [FIPS]"}
USER = {"username": "alice", "role": "crypto-user", "locked": "false", "mfa": [], "cluster-coverage": "full"}
ANCHOR = {"certificate-reference": "0x01", "certificate": "-----BEGIN CERTIFICATE-----\n…", "cluster-coverage": "full"}
TOKEN = {"username": "admin", "service": "user", "cluster-coverage": "full"}
NUMBERS = ("approvals-required", "number-of-approvals", "token-timeout-seconds")


@pytest.mark.parametrize(
    ("command", "reader", "data", "expected"),
    [
        ("cluster hsm-info", read.hsms, {"hsms": [INFO]}, [("serial", "S-1"), ("firmware", "2")]),
        ("cluster hsm-info", read.hsms, {"vendor": "V", "hsms": [{"serial-number": "S-1"}]}, [("serial", "S-1")]),
        ("user list", read.users, {"users": [USER]}, [("name", "alice"), ("locked", "false"), ("quorum", "")]),
        ("user list", read.users, {"users": [{**USER, "locked": False, "quorum": []}]}, [("locked", "false")]),
        (
            "user list",
            read.users,
            {"users": [{**USER, "quorum": [{"strategy": "token-sign", "status": "enabled"}]}]},
            [("quorum", "enabled")],
        ),
        ("cluster mtls list-trust-anchors", read.anchors, {"trust_anchors": [ANCHOR]}, [("reference", "0x01")]),
        (
            "quorum token-sign list",
            read.quorum_tokens,
            {"tokens": [{**TOKEN, **dict.fromkeys(NUMBERS, 2)}]},
            [("required", 2), ("approvals", 2), ("seconds", 2)],
        ),
        (
            "quorum token-sign list",
            read.quorum_tokens,
            {"tokens": [{**TOKEN, **{name: {"value": 2} for name in NUMBERS}}]},
            [("required", 2), ("approvals", 2), ("seconds", 2)],
        ),
        (
            "quorum token-sign list",
            read.quorum_tokens,
            {"tokens": [{"username": "u", "service": "key-usage", "key-reference": "0x0a", "minimum-token-count": 2}]},
            [("required", None), ("key_reference", "0x0a")],
        ),
    ],
)
def test_lists(command: str, reader: Callable[[Any], Any], data: object, expected: list[tuple[str, object]]) -> None:
    for reply in (good(data), json.dumps({"data": data, "error_code": 0}), f"Connected to 3 HSMs\n{good(data)}"):
        (found,) = reader(dialog(reply).ask(command))
        assert [(name, getattr(found, name)) for name, _ in expected] == expected


@pytest.mark.parametrize("none", [{"trust_anchors": []}, {"trust_anchors": [], "message": "none"}])
def test_a_cluster_without_trust_anchors(none: object) -> None:
    assert read.anchors(dialog(good(none)).ask("cluster mtls list-trust-anchors")) == ()


@pytest.mark.parametrize(
    ("data", "values"),
    [
        ({"user": 1, "quorum": 1}, {"user": 0, "quorum": 0}),
        ({"user": 2, "quorum": 2, "cluster": 1}, {"user": 2, "quorum": 2, "cluster": 0}),
        ({"user": "3", "quorum": {"value": 2}, "cluster": "inconsistent"}, {"user": 3, "quorum": 2, "cluster": None}),
    ],
)
def test_quorum_values(data: object, values: object) -> None:
    assert read.quorum_values(dialog(good(data)).ask("quorum token-sign list-quorum-values")) == values


USER_SAID = {"username": "alice", "role": "crypto-user"}
TWICE = ("Enter password:", "\nConfirm password:")
MFA = ("\nEnter signed token file path (press enter if same as the unsigned token file):",)
MFA_KEY = (*TWICE, *MFA, "\nEnter public key PEM file path:")
CHANGES: dict[str, tuple[Callable[[CliSession], object], tuple[str, ...], tuple[object, ...]]] = {
    "login": (lambda s: s.log_in(Login("alice", NEW), Role.CRYPTO_USER, None), TWICE[:1], (USER_SAID,)),
    "login with MFA": (lambda s: s.log_in(Login("alice", NEW), Role.ADMIN, KEY), (*TWICE[:1], *MFA), (USER_SAID,)),
    "user create": (lambda s: s.create_user("alice", Role.CRYPTO_USER, NEW), TWICE, (USER_SAID,)),
    "user delete": (lambda s: s.delete_user("alice", "crypto-user"), (), (USER_SAID,)),
    "user change-password": (lambda s: s.change_password("alice", Role.CRYPTO_USER, NEW), TWICE, (USER_SAID,)),
    "user change-mfa": (lambda s: s.register_mfa("alice", Role.CRYPTO_USER, NEW, KEY), MFA_KEY, (USER_SAID,)),
    "user change-mfa off": (lambda s: s.deregister_mfa("alice", Role.CRYPTO_USER, NEW), TWICE, (USER_SAID,)),
    "set-quorum-value": (
        lambda s: s.set_quorum_value(QuorumTopic.USER, 2),
        (),
        ("Set Quorum Value successful", "Set quorum value successful"),
    ),
    "quorum delete": (lambda s: s.delete_tokens(everybody=True), (), ("Deletion of quorum token(s) successful",)),
    "register-trust-anchor": (lambda s: s.register_anchor("PEM"), (), ({"trust_anchor": ANCHOR},)),
    "deregister-trust-anchor": (
        lambda s: s.deregister_anchor("0x01"),
        (),
        ({"message": "Trust anchor with reference 0x01 deregistered successfully"},),
    ),
    "set-enforcement": (
        lambda s: s.set_enforcement(MtlsEnforcement.NONE),
        (),
        ({"message": "Mtls enforcement level set to None successfully"},),
    ),
    "key set-attribute": (
        lambda s: s.set_attribute("0x01", "label", "new name"),
        (),
        ({"message": "Attribute set successfully"}, "Attribute set successfully"),
    ),
    "key share": (lambda s: s.share_key("0x01", "bob"), (), ({"message": "Key shared successfully"},)),
    "key unshare": (lambda s: s.unshare_key("0x01", "bob"), (), ({"message": "Key unshared successfully"},)),
}


@pytest.mark.parametrize("name", CHANGES)
def test_changes(name: str) -> None:
    act, questions, replies = CHANGES[name]
    for reply in replies:
        act(CliSession(dialog(good(reply), questions), Files(), "alice"))
    refused = json.dumps({"error_code": 1, "data": "Quorum approval is required for this operation"})
    with pytest.raises(Denied, match="approvals by other admins"):
        act(CliSession(dialog(refused, questions), Files(), "alice"))
    with pytest.raises(HsmctlError, match="HSM is disconnected"):
        act(CliSession(dialog('Error: "HSM is disconnected"', questions), Files(), "alice"))


@pytest.mark.parametrize("member", ["path", "filepath"])
def test_a_token_is_created(member: str) -> None:
    files = Files()
    session = CliSession(dialog(good({member: "/tmp/0"})), files, "admin")
    assert session.new_token(QuorumTopic.USER)["token"] == DIGEST


@pytest.mark.parametrize("level", ["none", "None", "cluster"])
def test_enforcement(level: str) -> None:
    session = CliSession(dialog(good({"mtls-enforcement-level": level})), Files(), "admin")
    assert session.enforcement() == level.lower()


def test_an_anchor_that_some_hsms_had_is_registered_although_it_is_called_an_error() -> None:
    said = "Certificate error received from Hsm. Trust anchor is already installed in Hsm."
    CliSession(dialog(json.dumps({"error_code": 1, "data": said})), Files(), "admin").register_anchor("PEM")
    everywhere = json.dumps({"error_code": 1, "data": "Invalid Certificate: Trust anchor already exists."})
    session = CliSession(dialog(everywhere), Files(), "admin")
    with pytest.raises(Conflict):
        session.register_anchor("PEM")


LISTED = {"key-reference": "0x0000000000000001", "attributes": {"label": "one"}}
OWNER = {"username": "alice", "key-coverage": "full"}
VERBOSE = {
    "key-reference": "0x0000000000000001",
    "key-info": {"key-owners": [OWNER], "cluster-coverage": "session"},
    "attributes": {"label": "one", "token": "false", "encrypt": "inconsistent", "class": "secret-key"},
}


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (LISTED, ("one", "unknown", {}, (), True)),
        (VERBOSE, ("one", "session", {"alice": "full"}, ("encrypt",), False)),
        ({**VERBOSE, "attributes": {"label": "one", "token": False}}, ("one", "session", {"alice": "full"}, (), False)),
    ],
)
@pytest.mark.parametrize("counts", [{"total_key_count": 1, "returned_key_count": 1}, {"total_key_count": "1"}, {}])
def test_keys(entry: object, expected: tuple[object, ...], counts: dict[str, object]) -> None:
    session = CliSession(dialog(good({"matched_keys": [entry], **counts})), Files(), "alice")
    ((key,), total) = session.keys()
    assert (key.label, key.coverage, key.owners, key.differing, key.token) == expected
    assert total == (1 if counts else None)


def test_long_lines_may_be_continued_after_a_backslash() -> None:
    reply = good({"trust_anchors": [ANCHOR]}).replace("BEGIN CERT", "BEGIN \\\nCERT").replace("0x01", "0x\\\r\n01")
    (found,) = read.anchors(dialog(reply).ask("cluster mtls list-trust-anchors"))
    assert (found.reference, found.certificate) == ("0x01", ANCHOR["certificate"])
