"""The catalogue of error messages of cloudhsm-cli and Client SDK 5, each with its meaning and next step.

`as_error` turns the text of a failed command into one of hsmctl's errors, and `error_explanation.py` explains pasted
text with the same entries. Each entry has a fragment to search for, because releases change the words around it. An
unknown message is passed on unchanged and without an explanation. Each entry names its page of the AWS CloudHSM user
guide, or says who reported a message that AWS does not document.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Denied, DeviceError, HsmctlError, Partial, Unreachable, UsageError
from hsmctl.base.text_format import printable
from hsmctl.token.rules.key_availability import KeyUnavailable

TOO_FEW_APPROVALS = "Too few quorum approvals"
REPORTED_BY_USERS = "reported by users in public code and issues"
_REPORTED_FOR_5_18 = "reported by users of SDK 5.18, mainly in github.com/RadiumGu/pix-proxy-samples"


class MessageSource(StrEnum):
    """Where a message appears: in cloudhsm-cli's output, in the SDK's log, or in an answer of AWS."""

    CLI = "cloudhsm-cli"
    LOG = "sdk log"
    AWS = "aws"


@dataclass(frozen=True, slots=True)
class KnownMessage:
    """A known message."""

    text: str
    """The fragment to search for, ignoring case."""
    error: type[HsmctlError]
    """The error that hsmctl raises when it receives this message."""
    means: str
    """What the message means, in words for the operator."""
    next: str
    """The next step."""
    page: str
    """The page of the user guide, or who reported the message."""
    where: MessageSource = MessageSource.CLI


SDK_LOG_MESSAGES = (
    KnownMessage(
        "does not meet the availability requirements",
        KeyUnavailable,
        "the key availability check failed: the key was found on fewer than two HSMs",
        "run "
        + Command("sync check", cluster=SAME_CLUSTER)
        + "; token keys need two HSMs, and three so that one can fail",
        "manage-key-sync",
        MessageSource.LOG,
    ),
    KnownMessage(
        "Response Code: 187",
        Unreachable,
        "the HSM is busy (0xBB); clients since 5.8 retry by themselves",
        "spread the load, add an HSM, or configure the client with --default-retry-mode standard",
        "troubleshoot-hsm-throttling",
        MessageSource.LOG,
    ),
    KnownMessage(
        "Digest security strength",
        UsageError,
        "since 5.16, FIPS mode refuses a hash that is weaker than the key, such as SHA-256 with P-384",
        "use --hash sha256 for P-256, --hash sha384 for P-384, and --hash sha512 for P-521",
        "ki-all",
        MessageSource.LOG,
    ),
    KnownMessage(
        "Maximum keep-alive attempts have been reached",
        Unreachable,
        "a connection was lost (idle time-out of a firewall, frozen Lambda); the client reconnects",
        "if it continues: " + Command("net explain", cluster=SAME_CLUSTER),
        "ki-all",
        MessageSource.LOG,
    ),
    KnownMessage(
        "Tls disconnected",
        Unreachable,
        "a connection was dropped; the client reconnects",
        "if it continues: " + Command("net explain", cluster=SAME_CLUSTER),
        "ki-all",
        MessageSource.LOG,
    ),
    KnownMessage(
        "Sequence number is outside of window",
        Unreachable,
        "a bug of 5.17.0 and 5.17.1 with parallel requests; 5.17.2 and later retry",
        "update the client SDK",
        "client-history",
        MessageSource.LOG,
    ),
    *(
        KnownMessage(
            text,
            DeviceError,
            "with the OpenSSL provider 5.17.0 to 5.18.0, a worker of NGINX or HAProxy can fail every handshake",
            "update the provider to 5.18.1 or later; reloading the server helps for a while",
            "ki-openssl-provider",
            MessageSource.LOG,
        )
        for text in ("Object manager operation failed", "WrongObjectType")
    ),
    KnownMessage(
        "CA certificate key too weak",
        UsageError,
        "5.17.0 and 5.17.1 refuse a customer CA with an RSA key below 2048 bits",
        "update the client SDK",
        "client-history",
        MessageSource.LOG,
    ),
    KnownMessage(
        "NotPkcs8",
        UsageError,
        "the client key is not PKCS#8; fixed in 5.12",
        "update the client SDK, or convert the key: openssl pkcs8 -topk8 -nocrypt",
        "client-history",
        MessageSource.LOG,
    ),
)


_MAX_MESSAGE_CHARACTERS = 300
"""How many characters of a message are passed on."""
_READ_LOG_HINT = "read the log on that host: /opt/cloudhsm/run/cloudhsm-cli.log*"

ALREADY_IN_HSM = "Trust anchor is already installed in Hsm"
"""cloudhsm-cli prints this with error_code 1 although it added the anchor to the HSMs that lacked it.

Reported in RadiumGu/pix-proxy-samples.
"""

_CLI_MESSAGES = (
    KnownMessage(
        TOO_FEW_APPROVALS,
        Denied,
        "the quorum token has too few signatures",
        "have more approvers sign the same file: "
        + Command("quorum sign", Blank("FILE"), cluster=None, options={"--user": Blank("NAME"), "--key": Blank("KEY")}),
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "Invalid username-signature pair",
        Denied,
        "a signature does not match that user's registered key, or the quorum token was already used",
        "request a new quorum token and sign it with the registered keys: "
        + Command("quorum status", cluster=SAME_CLUSTER),
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "No token signatures provided",
        Denied,
        "nobody has signed the quorum token",
        "have the approvers sign first: "
        + Command("quorum sign", Blank("FILE"), cluster=None, options={"--user": Blank("NAME"), "--key": Blank("KEY")}),
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "key quorum values must be set to a value greater than 1",
        UsageError,
        "a key needs two or more approvals for both management and use, or none at all",
        "set both values to 2 to 8, or omit both",
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "cannot be set to the value true by the user",
        UsageError,
        "the HSM decides this attribute for this kind of key, or it is false already and can never become true again",
        "for a new key, omit the attribute; an existing key that is not extractable stays so, and only a new key helps",
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "InvalidQuorumSignature",
        Denied,
        "an approval was not signed with the key that its approver has registered, or is for another quorum token",
        "have the approvers sign again, each with the registered key: "
        + Command("quorum sign", Blank("FILE"), cluster=None, options={"--user": Blank("NAME"), "--key": Blank("KEY")}),
        REPORTED_BY_USERS,
    ),
    KnownMessage(
        "has not yet been fully activated",
        Conflict,
        "a cluster gets its second HSM only after it is activated, and AWS can take minutes to notice that",
        "if you have just activated it, wait until it is ACTIVE; otherwise: "
        + Command("cluster activate", cluster=SAME_CLUSTER),
        REPORTED_BY_USERS,
        MessageSource.AWS,
    ),
    KnownMessage(
        "Quorum approval is required",
        Denied,
        "the operation needs approvals by other admins",
        "run it again with --bundle FILE; approvers sign with: "
        + Command("quorum sign", Blank("FILE"), cluster=None, options={"--user": Blank("NAME"), "--key": Blank("KEY")}),
        "quorum-auth-chsm-cli-admin",
    ),
    KnownMessage(
        "Quorum Failed",
        Denied,
        "there are too few approvals, or they are expired or for another quorum token",
        "run it again with --bundle FILE; a quorum token is valid for one operation and ten minutes",
        "quorum-auth-chsm-cli-admin",
    ),
    KnownMessage(
        "Key selection criteria matched",
        Conflict,
        "the filter does not match exactly one key",
        "select the key by key-reference",
        "cloudhsm_cli-key-filtering",
    ),
    KnownMessage(
        "Signature verification failed",
        DeviceError,
        "the signature does not match this data and key",
        "compare key, data, hash function and signature encoding (ECDSA is raw r and s)",
        "cloudhsm_cli-crypto-verify",
    ),
    KnownMessage(
        "not synchronized throughout the cluster",
        Conflict,
        "an HSM lacks the key, or its attributes differ between HSMs",
        Command("sync check", cluster=SAME_CLUSTER),
        "troubleshooting-keep-keys-in-sync",
    ),
    KnownMessage(
        "Key replicate failed on",
        Partial,
        "the destination has another key with this key reference, or one of its HSMs did not answer",
        "compare the keys with this reference in both clusters; if they do not differ, run it again",
        "troubleshoot-sdk5-key-replicate-failures",
    ),
    KnownMessage(
        "user is inconsistent across the cluster",
        Conflict,
        "the user is missing or different on some HSMs",
        Command("user repair", Blank("NAME"), cluster=SAME_CLUSTER),
        "troubleshooting-keep-hsm-users-in-sync",
    ),
    KnownMessage(
        "User replicate failed on",
        Partial,
        "the destination has another user of this name, or is hsm1.medium while the source is hsm2m.medium",
        "compare the users of both clusters, and delete the unwanted one; on hsm1.medium, create the user instead",
        "troubleshoot-sdk5-user-replicate-failures",
    ),
    KnownMessage(
        "user does not exist",
        Conflict,
        "at least one HSM has no user with this name and role",
        Command("user list", cluster=SAME_CLUSTER),
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "must be available on at least 2 HSMs",
        KeyUnavailable,
        "the key availability check failed: the key was found on fewer than two HSMs",
        "find the HSM that lacks the key: " + Command("sync check", cluster=SAME_CLUSTER),
        "manage-key-sync",
    ),
    KnownMessage(
        "Trust anchor already exists",
        Conflict,
        "every HSM already has this trust anchor",
        Command("mtls status", cluster=SAME_CLUSTER),
        "cloudhsm_cli-cluster-mtls-register-trust-anchor",
    ),
    KnownMessage(
        ALREADY_IN_HSM,
        Conflict,
        "some HSMs already had the trust anchor; it is now on the others too",
        "check the coverage: " + Command("mtls status", cluster=SAME_CLUSTER),
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "Maximum number of certificates registered",
        Conflict,
        "a cluster can have two trust anchors",
        "remove one first: " + Command("mtls status", cluster=SAME_CLUSTER) + " lists them",
        "cloudhsm_cli-cluster-mtls-register-trust-anchor",
    ),
    KnownMessage(
        "Oversized Certificate",
        UsageError,
        "a trust anchor can have at most 6980 bytes",
        "register the root, or a shorter chain",
        "cloudhsm_cli-cluster-mtls-register-trust-anchor",
    ),
    KnownMessage(
        "Current connection must be mtls",
        Denied,
        "enforcement can be set only over a connection with a client certificate",
        "configure a client certificate on this host first: " + Command("mtls status", cluster=SAME_CLUSTER),
        "cloudhsm_cli-cluster-mtls-set-enforcement",
    ),
    KnownMessage(
        "An Admin must be logged in",
        Denied,
        "only an admin can change policies",
        "log in as an admin",
        "cloudhsm_cli-cluster-mtls-set-enforcement",
    ),
    KnownMessage(
        "Failed to initialize hsm1 context",
        Unreachable,
        "the client cannot reach any HSM: its addresses are outdated, or a security group or route blocks it",
        Command("client check", cluster=SAME_CLUSTER) + ", then " + Command("net probe", cluster=SAME_CLUSTER),
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "HSM is disconnected",
        Unreachable,
        "the network blocks the path, the HSM does not answer, or mTLS is enforced and this client has no certificate",
        Command("net probe", cluster=SAME_CLUSTER) + ", then " + Command("client check", cluster=SAME_CLUSTER),
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "Could not read configuration-referenced file",
        UsageError,
        "the configuration names a file that is missing or not readable",
        Command("client check", cluster=SAME_CLUSTER)
        + " names the file; "
        + Command("client fix", Blank("HOST"), cluster=SAME_CLUSTER)
        + " installs a missing customer CA",
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "%%HSM_IP_ADDRESS%%",
        UsageError,
        "this component has no HSM address yet",
        Command("client configure", Blank("HOST"), cluster=SAME_CLUSTER),
        _REPORTED_FOR_5_18,
    ),
    KnownMessage(
        "multiple clusters provided",
        UsageError,
        "the configuration has several clusters and none was selected",
        "add --cluster-id",
        "cloudhsm_cli-configs-multi-cluster",
    ),
    KnownMessage(
        "No credentials in the property bag",
        Denied,
        "configure --cluster-id found no AWS credentials: a container needs an IMDS hop limit of 2",
        "raise the hop limit, or pass the addresses with -a",
        "ki-all",
    ),
    KnownMessage(
        "User type should be CO or CU",
        DeviceError,
        "cloudhsm-cli 5.12 and older cannot set `trusted` on hsm2m",
        "update cloudhsm-cli",
        "ki-all",
    ),
    KnownMessage(
        "Token key attribute cannot be supplied",
        UsageError,
        "--attributes does not accept `token`",
        "use --session for a session key",
        REPORTED_BY_USERS,
    ),
)

CATALOGUE = (*_CLI_MESSAGES, *SDK_LOG_MESSAGES)
"""Every known message. If two match, the more specific one comes first."""

_USAGE_ERRORS: Mapping[str, type[HsmctlError]] = {
    "unknown option": UsageError,
    "unexpected argument": UsageError,
    "required arguments were not provided": UsageError,
    "unrecognized subcommand": UsageError,
}
"""What cloudhsm-cli prints for a command that it does not know, as an unsupported release may."""


WRONG_PASSWORD = re.compile(
    r"authentication (?:failed|credentials)|(?:incorrect|invalid|wrong) (?:credentials|password)", re.IGNORECASE
)
"""Matches the reported message for a wrong password, and its likely variants. AWS documents none."""
_LOST_OR_BUSY = re.compile(
    r"(?:connection|connection to provider|communication with the device) was lost|could not queue the request",
    re.IGNORECASE,
)
"""Texts of the SDK that were seen through JCE; `java_messages.py` explains them. cloudhsm-cli may print them too."""


def is_outage(text: str) -> bool:
    """Return whether a message is known to mean a lost connection or a busy HSM, and not a wrong password."""
    if WRONG_PASSWORD.search(text):
        return False
    return bool(_LOST_OR_BUSY.search(text)) or any(entry.error is Unreachable for entry in find_known_messages(text))


def find_known_messages(text: str) -> tuple[KnownMessage, ...]:
    """Return the catalogue's entries that match a text."""
    folded = text.casefold()
    return tuple(entry for entry in CATALOGUE if entry.text.casefold() in folded)


def as_error(what: str, text: str) -> HsmctlError:
    """Return a message of cloudhsm-cli as an error. An unknown message becomes a DeviceError with the original text."""
    message = printable(" ".join(text.split()))[:_MAX_MESSAGE_CHARACTERS]
    entries = find_known_messages(text)
    if entries:
        entry = entries[0]
        return entry.error(what, f"{message}: {entry.means}", entry.next)
    if is_outage(text):
        return Unreachable(what, message, "try again; if it continues: " + Command("net probe", cluster=SAME_CLUSTER))
    error_type = next((error for fragment, error in _USAGE_ERRORS.items() if fragment in text), DeviceError)
    return error_type(what, message or "it failed without an error message", _READ_LOG_HINT)
