"""Collecting approvals: whose token is deleted, how long one is used, and when there are enough signatures."""

import base64
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

import pytest
from support import world

from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.change.rules.event import AfterPause
from hsmctl.cluster.approvals import (
    MAX_TOKENS,
    ApprovalRequest,
    Approvals,
    fingerprint,
    registered_keys,
    registration_results,
)
from hsmctl.cluster.io.approval_bundle import FileBundles
from hsmctl.host.rules.quorum import TOKEN_LIFE, QuorumToken

REFUSED = Denied("quorum token-sign generate", "refused")
OWN_TOKEN = QuorumToken(user="admin", service="user")


class TokenSession:
    """An admin's session with these open tokens; the first request for a new one can fail."""

    def __init__(self, open_tokens=(), refusal: Exception | None = None) -> None:
        self.open_tokens = open_tokens
        self.refusal = refusal
        self.calls = []

    def tokens(self):
        return self.open_tokens

    def delete_tokens(self, *, everybody: bool) -> None:
        assert not everybody
        self.calls.append("delete")

    def keeps_tokens(self):
        return True

    def new_token(self, service: str, key_reference: str = ""):
        self.calls.append(f"new {service} {key_reference}".strip())
        if self.refusal and len(self.calls) == 1:
            raise self.refusal
        digest = sha256(str(len(self.calls)).encode()).digest()
        return {"version": "2.0", "token": base64.b64encode(digest).decode(), "signatures": []}


@pytest.fixture
def change(tmp_path: Path) -> ApprovalRequest:
    path = str(tmp_path / "bundle.json")
    return ApprovalRequest(cluster_id=world.CLUSTER, service="user", says="create bob", asked_by="Admin", path=path)


def collecting(session: TokenSession, change: ApprovalRequest, needed: int = 2):
    return world.connected().use(Approvals).collect(session, change, needed, ("ann", "eve"))


def sign(change: ApprovalRequest, user: str) -> None:
    bundles = FileBundles()
    bundles.write(change.path, bundles.read(change.path).with_signature(user, "admin", b"signature"))


def test_no_token_is_created_without_a_need_or_without_a_bundle(change: ApprovalRequest) -> None:
    session = TokenSession()
    assert list(collecting(session, change, needed=0)) == []
    with pytest.raises(Denied, match="2 approvals"):
        next(collecting(session, replace(change, path="")))
    assert session.calls == []


@pytest.mark.parametrize(
    ("open_token", "key_reference", "calls"),
    [
        (OWN_TOKEN, "", ["delete", "new user"]),
        (replace(OWN_TOKEN, user="ann"), "", ["new user"]),
        (replace(OWN_TOKEN, service="quorum"), "", ["new user"]),
        (OWN_TOKEN, "0x1", ["new user 0x1"]),
    ],
)
def test_only_the_admins_own_token_for_the_service_is_deleted(change, open_token, key_reference, calls) -> None:
    session = TokenSession((open_token,))
    next(collecting(session, replace(change, key_reference=key_reference)))
    assert session.calls == calls


@pytest.mark.parametrize(
    ("open_tokens", "refusal", "error"),
    [
        ((replace(OWN_TOKEN, user="ann"),), REFUSED, Conflict),
        ((replace(OWN_TOKEN, user="ann", service="quorum"),), REFUSED, Denied),
        ((), REFUSED, Denied),
        (None, Unreachable("app1", "no answer"), Unreachable),
    ],
)
def test_a_refused_token_is_not_requested_again(change, open_tokens, refusal, error) -> None:
    session = TokenSession(open_tokens, refusal)
    with pytest.raises(error):
        next(collecting(session, change))
    assert session.calls == ["new user"]


def test_an_earlier_token_is_deleted_after_a_refusal_if_the_list_is_not_shown(change: ApprovalRequest) -> None:
    session = TokenSession(None, REFUSED)
    next(collecting(session, change))
    assert session.calls == ["new user", "delete", "new user"]


@pytest.mark.parametrize(
    ("open_tokens", "seconds"),
    [
        ((replace(OWN_TOKEN, seconds=90), replace(OWN_TOKEN, seconds=60)), 60),
        ((replace(OWN_TOKEN, user="ann", seconds=60),), TOKEN_LIFE.total_seconds()),
        ((OWN_TOKEN,), TOKEN_LIFE.total_seconds()),
    ],
)
def test_the_bundle_expires_with_the_admins_own_token(change, open_tokens, seconds) -> None:
    next(collecting(TokenSession(open_tokens), change))
    assert (FileBundles().read(change.path).expires_at - world.NOW).total_seconds() == seconds


def test_the_token_is_returned_with_the_last_signature_that_is_needed(change: ApprovalRequest) -> None:
    progress = collecting(TokenSession(), change)
    next(progress)
    assert next(progress) == "0 of 2 signed; 9 min left"
    sign(change, "ann")
    assert next(progress) == "1 of 2 signed (ann); 9 min left"
    sign(change, "eve")
    assert isinstance(next(progress), AfterPause)
    with pytest.raises(StopIteration) as end:
        next(progress)
    assert [signature["username"] for signature in end.value.value["signatures"]] == ["ann", "eve"]


def test_too_few_signatures_approve_nothing_and_the_waiting_ends(change: ApprovalRequest) -> None:
    session = TokenSession((replace(OWN_TOKEN, seconds=3),))
    progress = collecting(session, change)
    next(progress)
    assert next(progress) == "0 of 2 signed; less than a minute left"
    sign(change, "ann")
    assert "expired with 1 of 2" in next(progress)
    with pytest.raises(Unreachable, match="not enough approvals"):
        list(progress)
    assert session.calls.count("new user") == MAX_TOKENS


def test_an_approvers_key_is_the_last_that_was_registered_on_this_cluster() -> None:
    journal = world.MemoryJournal()
    for kind, results in (
        ("step-done", registration_results(world.CLUSTER, "ann", "AAAA")),
        ("step-done", registration_results(world.CLUSTER, "ann", "BBBB")),
        ("step-done", registration_results("cluster-other", "ann", "CCCC")),
        ("step-started", registration_results(world.CLUSTER, "ann", "DDDD")),
        ("step-done", {"cluster_id": world.CLUSTER}),
        ("step-done", None),
    ):
        journal.append(kind, {"found": results})
    assert registered_keys(journal, world.CLUSTER) == {"ann": fingerprint("BBBB")}
