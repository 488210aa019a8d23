"""The rules for CloudHSM's quorum authentication, and the bundle file in which approvals are collected.

A service is a group of commands, and its quorum value M is the number of approvals that they need. A token is the
challenge that the HSM issues for one such command, and an approval is a signature of it. An approver is an admin with a
registered signing key, and counts only if every connected HSM has the registration.

Switching a quorum on needs M + 1 approvers, so that the loss of one does not block the cluster (user guide, best
practices for HSM user management). Later changes may use up that spare approver, but M must remain.
"""

import base64
import binascii
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any

from hsmctl.base.command import SAME_CLUSTER, Blank, Command, change_commands
from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict, NotFound, UsageError
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import pluralize
from hsmctl.base.typed_json import read_as, read_member
from hsmctl.host.rules.user import HsmUser, Role, acting_admin, as_admin

OFF = 1
"""The quorum value of a service that needs no approvals. Every new cluster has it for all services."""
MIN_VALUE = 2
"""The smallest quorum that needs approvals."""
MAX_VALUE = 8
"""The largest quorum value (user guide, quorum token-sign set-quorum-value)."""
TOKEN_LIFE = timedelta(minutes=10)
"""The lifetime of a token if the answer does not contain it (user guide 2023, list-timeouts: 600 s)."""
BUNDLE_VERSION = 1
KEY_MANAGEMENT = "key-management"
"""The service that guards sharing, wrapping and changing one key; its value is set when the key is created."""
KEY_USAGE = "key-usage"
"""The service that guards signing with one key."""


class QuorumTopic(StrEnum):
    """The groups of commands that a quorum value covers."""

    USER = "user"
    """user create, delete, change-password, change-mfa"""
    QUORUM = "quorum"
    """set-quorum-value"""
    CLUSTER = "cluster"
    """mTLS anchors and enforcement; hsm2m.medium only"""


@dataclass(frozen=True, slots=True, kw_only=True)
class QuorumToken:
    """One open token in the output of `quorum token-sign list`."""

    user: str
    """The user who requested it."""
    service: str
    required: int | None = None
    approvals: int | None = None
    seconds: int | None = None
    """The remaining or the whole lifetime; the documentation does not say which (UNCONFIRMED)."""
    coverage: str = ""
    key_reference: str = ""
    more: Mapping[str, object] = field(default_factory=dict)
    """The members of cloudhsm-cli's answer that hsmctl does not know, unchanged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApprovalBundle:
    """A request for approval: a token and its description. It is passed to the approvers as a file."""

    cluster_id: str
    service: str
    says: str
    """The change to approve, in one line."""
    asked_by: str
    """The user who requests the approvals."""
    needs: int
    """The number of approvals required."""
    expires_at: datetime
    token: Mapping[str, Any]
    """cloudhsm-cli's token file, with the signatures. Its member `token` is the digest to sign, and `signatures` is a
    list of `{"username", "role", "signature"}`. Digest and signatures are in base64."""
    approvers: Mapping[str, str] = field(default_factory=dict)
    """The users who can approve, each with the fingerprint of the registered key; empty if that is unknown."""

    @property
    def signers(self) -> tuple[str, ...]:
        """The names of those who have signed."""
        return tuple(str(entry.get("username", "")) for entry in self.token.get("signatures") or ())

    @property
    def digest(self) -> bytes:
        """The SHA-256 digest that is signed.

        Raises:
            UsageError: the token does not contain one.
        """
        return token_digest(str(self.token.get("token", "")))

    def with_signature(self, user: str, role: str, signature: bytes) -> ApprovalBundle:
        """Return the bundle with one more signature. A user's second signature replaces the first."""
        others = [entry for entry in self.token.get("signatures") or () if entry.get("username") != user]
        new_entry = {"username": user, "role": role, "signature": base64.b64encode(signature).decode()}
        return replace(self, token={**self.token, "signatures": [*others, new_entry]})

    def with_signatures_from(self, other: ApprovalBundle) -> ApprovalBundle:
        """Return the bundle with the signatures of another copy. A bundle for another token adds nothing."""
        if other.token.get("token") != self.token.get("token"):
            return self
        other_signatures = {entry.get("username"): entry for entry in other.token.get("signatures") or ()}
        own_signatures = {entry.get("username"): entry for entry in self.token.get("signatures") or ()}
        return replace(self, token={**self.token, "signatures": list((own_signatures | other_signatures).values())})


def token_digest(text: str) -> bytes:
    """Decode the digest in a token.

    Raises:
        UsageError: it is not a SHA-256 digest in base64 (user guide, quorum token files).
    """
    try:
        digest = base64.b64decode(text, validate=True)
    except binascii.Error, ValueError:
        digest = b""
    if len(digest) != 32:
        raise UsageError(
            "the token", "it is not a SHA-256 digest in base64", "use the file exactly as cloudhsm-cli wrote it"
        )
    return digest


def bundle_text(bundle: ApprovalBundle) -> str:
    """The content of a bundle file."""
    return json.dumps(
        {
            "hsmctl": "quorum bundle",
            "v": BUNDLE_VERSION,
            "cluster_id": bundle.cluster_id,
            "service": bundle.service,
            "says": bundle.says,
            "asked_by": bundle.asked_by,
            "needs": bundle.needs,
            "expires_at": bundle.expires_at.isoformat(),
            "token": bundle.token,
            "approvers": bundle.approvers,
        },
        indent=2,
    )


def parse_bundle(text: str, name: str = "the bundle") -> ApprovalBundle:
    """Parse a bundle file.

    Raises:
        UsageError: it is not a bundle file.
        Conflict: a newer hsmctl wrote it.
    """
    try:
        raw = json_document(text)
        version = read_member(raw, "v", int)
        bundle = read_as(ApprovalBundle, raw)
        for signature in read_member(bundle.token, "signatures", list[dict[str, object]], default=[]):
            read_member(signature, "username", str, default="")
    except ValueError as error:
        raise UsageError(
            name, f"it is not an approval bundle: {error}", "ask the requester for the file again"
        ) from error
    if version > BUNDLE_VERSION:
        raise Conflict(name, f"its format is {version}; this hsmctl reads up to {BUNDLE_VERSION}", "update hsmctl")
    return bundle


def approvers(users: Sequence[HsmUser]) -> tuple[str, ...]:
    """The admins who can approve: every connected HSM has their registration."""
    return tuple(user.name for user in users if user.approves)


type QuorumValues = Mapping[str, int | None]
"""Approvals needed for each service: 0 if its quorum is off, None if HSMs disagree."""


def approvals(value: int) -> int:
    """Convert a quorum value to a number of approvals; CloudHSM's 1 means off (quorum-auth-chsm-cli)."""
    return 0 if value <= OFF else value


def largest_quorum_value(values: QuorumValues) -> int:
    """Return the largest quorum value, ignoring services about which the HSMs disagree."""
    return max((value for value in values.values() if value is not None), default=0)


def approvers_level(values: QuorumValues, approvers: int) -> FindingLevel:
    """Rate a number of approvers: OK with a spare or no quorum, WARN with just enough, BAD with too few."""
    needed = largest_quorum_value(values)
    if not needed or approvers > needed:
        return FindingLevel.OK
    if approvers == needed:
        return FindingLevel.WARN
    return FindingLevel.BAD


def inconsistent_services(values: QuorumValues) -> tuple[str, ...]:
    """Return the services whose quorum value differs between HSMs."""
    return tuple(service for service, value in values.items() if value is None)


def remaining_approvers(users: Sequence[HsmUser], without: str) -> tuple[str, ...]:
    """Return the approvers who can be relied on once the user `without` is no longer one.

    AWS does not say whether a locked admin can approve, so locked admins are left out. They do count if `without` is
    locked too, because otherwise two locked admins would keep each other from being unlocked.
    """
    locked_names = {user.name for user in users if user.locked != "false"}
    others = [name for name in approvers(users) if name != without]
    if without in locked_names:
        return tuple(others)
    return tuple(name for name in others if name not in locked_names)


def spare_warnings(users: Sequence[HsmUser], values: QuorumValues, without: str) -> tuple[str, ...]:
    """Return a warning if losing the approver `without` leaves exactly as many as the quorum needs."""
    needed = largest_quorum_value(values)
    remaining = remaining_approvers(users, without)
    if not needed or without not in approvers(users) or len(remaining) != needed:
        return ()
    return (f"without {without}, no approver is to spare: every change needs {' and '.join(remaining)}",)


def check_enough_left(users: Sequence[HsmUser], values: QuorumValues, without: str) -> None:
    """Refuse a change after which fewer approvers than the largest quorum value would remain.

    `without` is the user who stops being an approver.

    Raises:
        Conflict: too few would remain, or the quorum value is unknown.
    """
    if inconsistent_services(values) and without in approvers(users):
        why = f"the quorum value for {', '.join(inconsistent_services(values))} differs between HSMs"
        raise Conflict(
            "this change removes an approver",
            why,
            Command("quorum set", Blank("SERVICE"), Blank("NUMBER"), cluster=SAME_CLUSTER),
        )
    needed = largest_quorum_value(values)
    remaining = remaining_approvers(users, without)
    if without in approvers(users) and len(remaining) < needed:
        raise Conflict(
            f"this change leaves {pluralize(len(remaining), 'approver')} for a quorum of {needed}",
            f"without {without}, only these could approve: {', '.join(remaining) or 'nobody'}",
            "first get one more approver: " + next_approver_step(users),
        )


def with_repair_options(advice: str, users: Sequence[HsmUser], values: QuorumValues | None) -> str:
    """Give the advice an admin who can log in, and each `user unlock` and `user repair` a bundle under a quorum."""

    def add_bundle(command: Command) -> Command:
        if command.verb in ("user unlock", "user repair") and values and values.get(QuorumTopic.USER):
            return command.with_changes(options={"--bundle": f"approve-{command.arguments[0]}.json"})
        return command

    return change_commands(as_admin(advice, acting_admin(users)), add_bundle)


def next_approver_step(users: Sequence[HsmUser]) -> str:
    """Return the next step towards one more approver: register an admin, unlock or repair one, or create one."""
    admins = [user for user in users if user.role == Role.ADMIN]
    for admin in admins:
        if admin.healthy and not admin.approves:
            return registration_command(admin.name)
    for admin in admins:
        if not admin.healthy:
            return as_admin(admin.troubles[0].repair(admin.name), acting_admin(users))
    create = Command("user create", Blank("NAME"), cluster=SAME_CLUSTER, options={"--role": Role.ADMIN})
    return as_admin(create, acting_admin(users))


def registration_command(name: str) -> Command:
    """Return the command with which a user becomes an approver."""
    return Command("quorum register", name, cluster=SAME_CLUSTER, options={"--key": Blank("FILE")})


def check_value(users: Sequence[HsmUser], values: QuorumValues, service: QuorumTopic, value: int) -> None:
    """Refuse a quorum value that would block the cluster.

    Raises:
        UsageError: CloudHSM accepts 1 to 8, and 0 stands for off here too.
        Conflict: the cluster does not know the service, or fewer than M + 1 admins are registered.
    """
    if not 0 <= value <= MAX_VALUE:
        raise UsageError(
            f"value {value}", f"a quorum value is 2 to {MAX_VALUE}, or 1 for no quorum", "choose another value"
        )
    if service not in values:
        services = ", ".join(values) or "none"
        raise NotFound(f"no quorum service {service}", f"this cluster has: {services}", "choose one of these")
    approver_names = approvers(users)
    if QuorumTopic.QUORUM in inconsistent_services(values):
        what = "the quorum for quorum changes differs between HSMs"
        if service is not QuorumTopic.QUORUM:
            repair = Command("quorum set", QuorumTopic.QUORUM, Blank("NUMBER"), cluster=SAME_CLUSTER)
            raise Conflict(what, "only some of them would accept the change", "first set that number: " + repair)
        if len(approver_names) < MIN_VALUE:
            raise Conflict(what, f"an HSM needs at least {MIN_VALUE} approvers", next_approver_step(users))
    other_values = {name: number for name, number in values.items() if name != service}
    # The same approvers serve all services, so the spare must exist for the largest value.
    needed = max(value, largest_quorum_value(other_values))
    if approvals(value) and len(approver_names) < needed + 1:
        raise Conflict(
            f"a quorum of {value}",
            f"it needs {needed + 1} registered approvers (one spare); there are {len(approver_names)}: "
            f"{', '.join(approver_names) or 'none'}",
            next_approver_step(users),
        )
