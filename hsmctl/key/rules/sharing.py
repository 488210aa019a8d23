"""Matches cloudhsm-cli's key reports to PKCS#11 keys, and checks sharing and quorums for the lint rule KY-09."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.rules.attribute_checks import SECRET_CLASSES, RuleCheck, RuleCheckResult
from hsmctl.key.rules.ca_keys import has_ca_word
from hsmctl.key.rules.lint_rules import Broken, Doubt
from hsmctl.key.rules.lost_uses import QUORUM_STOPS
from hsmctl.token.rules.key import Identity, Key, ObjectClass, text

type Reports = Mapping[Identity, Sequence[ReportedKey]]
"""The reports of cloudhsm-cli, by the class, id and label of their keys."""
FEW = 2
"""Default maximum number of other users that a key may be shared with."""
_MIN_APPROVALS = 2
"""The smallest quorum that involves more than one person."""
_NOT_LISTED_DOUBT = Doubt(
    "cloudhsm-cli does not list it", Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"})
)
_AMBIGUOUS_NAME_DOUBT = Doubt(
    "cloudhsm-cli lists several keys with the same class, id and label",
    Command("key rename", Blank("KEY"), Blank("NEW"), cluster=SAME_CLUSTER),
)
_NO_QUORUM_VALUES_DOUBT = Doubt(
    "cloudhsm-cli does not report its quorum values", "update cloudhsm-cli on the client host"
)


def reports_of(keys: Iterable[ReportedKey]) -> Reports:
    """Group cloudhsm-cli's reports by PKCS#11 identity, that is, by class, id and label."""
    reports: dict[Identity, list[ReportedKey]] = defaultdict(list)
    for key in keys:
        identity = reported_identity(key)
        if identity is not None:
            reports[identity].append(key)
    return reports


def reports_about(key: Key, reports: Reports) -> Sequence[ReportedKey]:
    """Return the reports with the key's identity and, if known, its owner; different owners can use one name."""
    return [report for report in reports.get(key.identity, ()) if key.owner in ("", report.owner) or not report.owner]


def users_of(key: Key, reports: Reports | Doubt, user: str) -> set[str]:
    """Return the crypto users that see a key.

    For a public key, or if the owner or the reports are unknown, the result is just `user`.
    """
    if key.identity.object_class not in SECRET_CLASSES or not key.owner or isinstance(reports, Doubt):
        return {user}
    return {key.owner, *(name for report in reports_about(key, reports) for name in report.shared)}


def with_reported_attributes(key: Key, reports: Reports) -> Key:
    """Fill in attributes that PKCS#11 left unknown from the key's report, if they are the same on every HSM."""
    key_reports = reports_about(key, reports)
    if not key.unknown or len(key_reports) != 1:
        return key
    reported_values = {name: key_reports[0].attributes.get(name.replace("_", "-")) for name in key.unknown}
    true_names = {name for name, value in reported_values.items() if value is True}
    false_names = {name for name, value in reported_values.items() if value is False}
    return replace(key, attributes=key.attributes | true_names, unknown=key.unknown - true_names - false_names)


def sharing_check(
    reports: Reports | Doubt, share_limit: int, guarded: Sequence[str], ca_keys: Collection[Key]
) -> RuleCheck:
    """Return the check for KY-09.

    Args:
        share_limit: The largest number of other users that a key may be shared with.
        guarded: Label patterns, with `*` and `?`, of keys that need approvals in addition to CA keys.
    """

    def result_of(key: Key) -> RuleCheckResult:
        if isinstance(reports, Doubt):
            return reports
        key_reports = reports_about(key, reports)
        if not key_reports:
            return _NOT_LISTED_DOUBT
        if len(key_reports) > 1:
            return _AMBIGUOUS_NAME_DOUBT
        report = key_reports[0]
        users = sorted(report.shared)
        if len(users) > share_limit:
            return Broken(
                f"is shared with {len(users)} users: {', '.join(users)}",
                _unshare_command(report),
                is_overshared=True,
                stops="the applications of that user can no longer use the key",
            )
        is_guarded = any(fnmatchcase(text(key.identity.label), pattern) for pattern in guarded)
        # A secret root key counts by its label. Being trusted is no reason: with a quorum, PKCS#11 could not wrap.
        if key in ca_keys or has_ca_word(key) or is_guarded:
            return _check_approvals(report, _quorum_step(key, is_ca=key in ca_keys))
        return None

    return RuleCheck(classes=SECRET_CLASSES, result_of=result_of)


def _unshare_command(key: ReportedKey) -> str:
    return Command("key unshare", key.reference, cluster=SAME_CLUSTER, options={"--with": Blank("USER")})


def _check_approvals(report: ReportedKey, fix: str) -> RuleCheckResult:
    """Check that the key needs more than one approval for its use, for changes, or for both."""
    if report.use_quorum is None or report.manage_quorum is None:
        return _NO_QUORUM_VALUES_DOUBT
    highest_quorum = max(report.use_quorum, report.manage_quorum)
    if highest_quorum >= _MIN_APPROVALS:
        return None
    return Broken("can be used and changed without approvals", fix, stops=QUORUM_STOPS)


def _quorum_step(key: Key, *, is_ca: bool) -> str:
    """Advise a new key, because only a new key can get a quorum."""
    kind = key.key_type if key.key_type in ("AES", "EC", "RSA") else Blank("TYPE")
    options = {"--label": Blank("NEW"), "--share-with": Blank("USER"), "--use-quorum": str(_MIN_APPROVALS)}
    if is_ca:
        options = {"--for": "ca", **options}
    generate = Command("key generate", kind, cluster=SAME_CLUSTER, options=options)
    return generate + ", to replace it; or waive the rule, if applications must use the key"


def reported_identity(key: ReportedKey) -> Identity | None:
    """Return the PKCS#11 class, id and label of a reported key; None for other objects."""
    try:
        key_id = bytes.fromhex(str(key.attributes.get("id", "")).removeprefix("0x"))
        return Identity(ObjectClass(key.object_class), key_id, key.label.encode(errors="surrogateescape"))
    except ValueError:
        return None
