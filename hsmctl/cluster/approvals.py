"""Collects quorum approvals for a change: creates a token, writes a bundle and waits for signatures.

The step that makes the change calls `Approvals.collect`, and passes the signed token to cloudhsm-cli.

A token is valid for one operation, for ten minutes, and only in the session that created it. So asking, waiting and
running the change happen in one session. If a token expires first, a new one is created and everyone signs again.

cloudhsm-cli does not show which key a user has registered, so a signature by another key would only be refused when the
change runs. To detect that earlier, hsmctl keeps the fingerprints of registered keys in its journal and copies them
into the bundle.
"""

import base64
import binascii
import hashlib
from collections.abc import Generator, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING

from hsmctl.base.command import SAME_CLUSTER, Blank, Command, OptionAdvice
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.event import AfterPause
from hsmctl.change.storage import Journal
from hsmctl.cluster.io.approval_bundle import FileBundles
from hsmctl.connection import Service
from hsmctl.host.approval import Approval
from hsmctl.host.rules.quorum import TOKEN_LIFE, ApprovalBundle, QuorumToken

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

MAX_TOKENS = 6
"""How many tokens are created for one change, which is one hour of waiting."""
_MARGIN = timedelta(seconds=2)
"""A token is not used in its last seconds, because the command must arrive before it expires."""
_POLL_SECONDS = 1.0


def registration_results(cluster_id: str, user: str, public_key: str) -> dict[str, str]:
    """Return the step results that record an approver's newly registered key in the journal."""
    return {"approver": user, "approval_key": fingerprint(public_key), "cluster_id": cluster_id}


def mfa_enrolment_results(cluster_id: str, user: str, public_key: str) -> dict[str, str]:
    """Return the step results that record a user's new MFA key in the journal."""
    return {"user": user, "mfa_key": fingerprint(public_key), "cluster_id": cluster_id}


def registered_keys(journal: Journal, cluster_id: str) -> dict[str, str]:
    """Return, by user name, the fingerprint of the key that the journal last recorded for the user.

    A user has one key for both approvals and MFA. The journal has a `step-done` record for each finished step, with the
    step's results under `found`. The results that count here are those of `registration_results` and
    `mfa_enrolment_results`.
    """
    fingerprints = {}
    for record in journal.records():
        results = record.get("found")
        if record.get("kind") != "step-done" or not isinstance(results, Mapping):
            continue
        if results.get("cluster_id") != cluster_id:
            continue
        if "approval_key" in results:
            fingerprints[str(results["approver"])] = str(results["approval_key"])
        elif "mfa_key" in results:
            fingerprints[str(results["user"])] = str(results["mfa_key"])
    return fingerprints


def fingerprint(public_key: str) -> str:
    """Return the SHA-256 of a PEM public key in hex, or an empty string if its base64 is invalid.

    It is the value that `openssl pkey -pubin -outform der | sha256sum` prints.
    """
    lines = [line.strip() for line in public_key.splitlines() if line.strip() and not line.startswith("-----")]
    try:
        return hashlib.sha256(base64.b64decode("".join(lines), validate=True)).hexdigest()
    except binascii.Error:
        return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApprovalRequest:
    """A change that needs approval."""

    cluster_id: str
    service: str
    """The quorum service that protects the change, as cloudhsm-cli names it."""
    says: str
    """The description of the change that approvers and error messages show."""
    asked_by: str
    """The name of the HSM user who makes the change."""
    path: str
    """The path of the bundle; empty if none was given."""
    key_reference: str = ""
    """The key, for a service that guards single keys."""


class Approvals(Service):
    """Obtains a quorum token with enough signatures for one change."""

    def collect(
        self, session: CliSession, request: ApprovalRequest, needed: int, approvers: Sequence[str]
    ) -> Generator[str, None, Approval | None]:
        """Wait for enough signatures, yielding progress texts, and return the signed token.

        Returns None if no approval is needed. On a host without the interactive mode of cloudhsm-cli, the approval is
        empty, and the command that gets it tells the operator what to type instead.

        Raises Denied if approvals are needed and the request names no bundle file, and Unreachable if there were not
        enough signatures in time.

        Args:
            needed: The number of signatures that the quorum requires.
            approvers: The names of the users who may sign.
        """
        if not needed:
            return None
        if not session.keeps_tokens():
            return session.skip_token(request.service, request.key_reference)
        if not request.path:
            raise Denied(
                request.says,
                f"it needs {pluralize(needed, 'approval')}",
                OptionAdvice("add --bundle FILE", in_window="name an approval file in the form")
                + " and ask the approvers to sign it",
            )
        for _ in range(MAX_TOKENS):
            bundle = self._request_approval(session, request, needed, approvers)
            command = Command(
                "quorum sign", request.path, cluster=None, options={"--user": Blank("NAME"), "--key": Blank("FILE")}
            )
            yield f"{pluralize(needed, 'approver')} must sign: " + command
            signed = yield from self._wait_for_signatures(request.path, bundle)
            if len(signed.signers) >= needed:
                yield AfterPause("approved")
                if self.clock.now() < bundle.expires_at:
                    return signed.token
            yield f"the quorum token expired with {len(signed.signers)} of {needed} signatures; sign the new one"
            if request.key_reference:
                self.clock.sleep(_MARGIN.total_seconds())  # a key's token cannot be deleted, so it must expire
        raise Unreachable(
            request.says,
            f"not enough approvals for {MAX_TOKENS} tokens",
            "agree on a time with the approvers, then run the command again",
        )

    def _request_approval(
        self, session: CliSession, request: ApprovalRequest, needed: int, approvers: Sequence[str]
    ) -> ApprovalBundle:
        """Create a token and write it into a new bundle."""
        token = _new_token(session, request)
        keys = registered_keys(self.journal, request.cluster_id)
        bundle = ApprovalBundle(
            cluster_id=request.cluster_id,
            service=request.service,
            says=request.says,
            asked_by=request.asked_by,
            needs=needed,
            expires_at=self.clock.now() + _lifetime(session.tokens() or (), request),
            token=token,
            approvers={name: keys.get(name, "") for name in approvers},
        )
        FileBundles().write(request.path, bundle)
        return bundle

    def _wait_for_signatures(self, path: str, written_bundle: ApprovalBundle) -> Generator[str, None, ApprovalBundle]:
        """Wait until the bundle has enough signatures, or until its token expires."""
        bundle = written_bundle
        while len(bundle.signers) < written_bundle.needs:
            time_left = written_bundle.expires_at - _MARGIN - self.clock.now()
            if time_left <= timedelta():
                break
            yield _progress_text(bundle, time_left)
            self.clock.sleep(_POLL_SECONDS)
            bundle = written_bundle.with_signatures_from(FileBundles().collect(path))
        return bundle


def _new_token(session: CliSession, request: ApprovalRequest) -> Approval:
    """Create a quorum token. Only one can be open for a service, so the admin's earlier one is deleted first.

    The token for a single key is simply created, because an earlier one cannot be deleted.

    `session.tokens()` is None if the cluster does not list its open tokens. If the creation is then refused, the
    admin's own tokens are deleted in case one was in the way, and the creation is tried once more.

    Raises Conflict if another admin has an open token for the service.
    """
    if request.key_reference:
        return session.new_token(request.service, request.key_reference)
    tokens = session.tokens()
    if any(_token_matches_request(request, token) for token in tokens or ()):
        session.delete_tokens(everybody=False)
    try:
        return session.new_token(request.service)
    except Unreachable:
        raise
    except HsmctlError:
        own_name = request.asked_by.lower()
        requesters = {token.user for token in tokens or () if token.service == request.service}
        if others := sorted(requesters - {own_name}):
            fix = "wait until it expires, or delete it: " + Command(
                "quorum delete", cluster=SAME_CLUSTER, options={"--everybody": True}
            )
            why = f"{', '.join(others)} already requested approval, and only one quorum token can be open per service"
            raise Conflict(request.says, why, fix) from None
        if tokens is not None:
            raise
        session.delete_tokens(everybody=False)  # the list is not shown, so an earlier token may be open
        return session.new_token(request.service)


def _lifetime(tokens: Sequence[QuorumToken], request: ApprovalRequest) -> timedelta:
    """Return the token's lifetime as the list of open tokens shows it, or else the default."""
    lifetimes = [token.seconds for token in tokens if _token_matches_request(request, token) and token.seconds]
    if lifetimes:
        return timedelta(seconds=min(lifetimes))
    return TOKEN_LIFE


def _token_matches_request(request: ApprovalRequest, token: QuorumToken) -> bool:
    """Return whether a token was created by the request's user for the request's service."""
    return (token.user, token.service) == (request.asked_by.lower(), request.service)


def _progress_text(bundle: ApprovalBundle, time_left: timedelta) -> str:
    """Describe who has signed and how much time is left, in a text that changes once a minute."""
    signed = f"{len(bundle.signers)} of {bundle.needs} signed"
    if bundle.signers:
        signed += f" ({', '.join(bundle.signers)})"
    minutes = int(time_left.total_seconds() // 60)
    if minutes:
        return f"{signed}; {minutes} min left"
    return f"{signed}; less than a minute left"
