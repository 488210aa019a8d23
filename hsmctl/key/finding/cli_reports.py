"""Reads what only cloudhsm-cli knows about a cluster's keys: key references, owners, sharing and quorums.

PKCS#11 shows no key reference, so reports are matched to keys by `Identity` (class, id and label). `Reports` maps each
identity to the reports that have it.

If that is ambiguous, the key's *fingerprint* (`Material`) decides: its CKA_CHECK_VALUE, or the SHA-256 of its public
values.
"""

import hashlib
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

from hsmctl.agent.object_reader import usual_encoding
from hsmctl.base.alarm import alarm, time_limit_error
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, DeviceError, HsmctlError, NotFound
from hsmctl.base.pem import from_hex
from hsmctl.base.text_format import list_names
from hsmctl.connection import Service
from hsmctl.host.rules.quorum import approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import Role
from hsmctl.key.finding.cli_search import ReportedSource
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.sharing import Reports, reports_about, reports_of
from hsmctl.sync.replicas.key_coverage import reported_keys
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.key_search import MOST_SEARCHES
from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_pairs import check_value
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import find_one

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole
    from hsmctl.host.io.cli_session import CliSession

QUORUM_REFUSALS = ("CKR_FUNCTION_FAILED", "CKR_FUNCTION_REJECTED", "CKR_ACTION_PROHIBITED", "CKR_USER_NOT_LOGGED_IN")
"""The PKCS#11 errors that may mean that a key needs approvals. UNCONFIRMED: AWS does not document what its library
returns for such a key."""
_CLASSES_WITH_QUORUM = (ObjectClass.SECRET, ObjectClass.PRIVATE)
_KEY_CLASSES = (*_CLASSES_WITH_QUORUM, ObjectClass.PUBLIC)


class ClusterKeys(Service):
    """Asks cloudhsm-cli about keys, as the crypto user of a replica. No key is used.

    A `replica` is a PKCS#11 token or HSM of the cluster, `replicas` are several to try in turn, and `seconds` is the
    time limit for each session with cloudhsm-cli or the token.
    """

    @contextmanager
    def session(self, replica: Replica, seconds: float) -> Iterator[tuple[CliConsole, CliSession]]:
        """Log in to cloudhsm-cli as the replica's crypto user, on the first client host that answers."""
        login = self.connection.logins.get(replica)
        with (
            alarm(seconds, time_limit_error),
            self.connection.console.open(replica.cluster_id) as console,
            console.login(login, Role.CRYPTO_USER) as session,
        ):
            yield console, session

    @contextmanager
    def source(self, replica: Replica, seconds: float) -> Iterator[ReportedSource]:
        """Log in, and yield a source through which `KeySearch` finds the cluster's keys without PKCS#11."""
        with self.session(replica, seconds) as (_console, session):
            yield ReportedSource(session)

    def list_with_reports(self, replica: Replica, seconds: float) -> list[tuple[Key, ReportedKey]]:
        """List the token keys of a cluster through cloudhsm-cli, each with its report."""
        with self.session(replica, seconds) as (_console, session):
            reports, _ = session.keys()
        return [(as_key(report), report) for report in reports if report.token]

    def reports(self, replica: Replica, keys: Sequence[Key], seconds: float) -> list[ReportedKey | None]:
        """Return the report of each key; None if cloudhsm-cli lists none for it, or several."""
        with self.session(replica, seconds) as (_console, session):
            reports = reports_for(session, keys)
        return [only_match(key, reports) for key in keys]

    def explain_quorum(self, replicas: Sequence[Replica], name: KeyName, error: DeviceError, seconds: float) -> None:
        """Raise `error` again with a better explanation if the named key has a quorum; otherwise return.

        If the key or its report cannot be read, this returns too, so that the caller raises the original error.
        """
        if not replicas or not replicas[0].cluster_id:
            return
        try:
            replica, key = self.connection.token_opener.read(
                replicas, seconds, lambda replica, token: (replica, find_one(token, name, _CLASSES_WITH_QUORUM))
            )
            with self.session(replica, seconds) as (_console, session):
                report = only_match(key, reports_for(session, [key]))
                can_collect_approvals = session.keeps_tokens()
        except HsmctlError:
            return
        if report and (approvals(report.use_quorum or 0) or approvals(report.manage_quorum or 0)):
            why = (
                f"{key.identity} needs a quorum ({report.use_quorum} approvals to use it, {report.manage_quorum} to "
                f"wrap or change it), and PKCS#11 cannot pass approvals ({error.ckr})"
            )
            fix = advise_cli_approval(report)
            if can_collect_approvals:
                fix = f"key sign takes --bundle FILE; for anything else {fix}"
            raise DeviceError(error.what, why, fix, ckr=error.ckr) from error


def advise_cli_approval(report: ReportedKey) -> str:
    """Return the advice for using a key with a quorum where hsmctl cannot collect the approvals."""
    return f"use cloudhsm-cli on a client host, with a signed quorum token for key-reference {report.reference}"


def public_values(report: ReportedKey) -> dict[str, bytes]:
    """Return the public values in a report, named as PKCS#11 names them."""
    values = {}
    for name in ("modulus", "public-exponent", "ec-point"):
        if value := from_hex(str(report.attributes.get(name, ""))):
            values[name.replace("-", "_")] = value
    return values


def report_by_reference(session: CliSession, reference: str) -> ReportedKey:
    """Return the key with this key-reference.

    Raises:
        Conflict: It no longer exists.
    """
    reports, _ = session.keys({"key-reference": reference})
    if not reports:
        raise NotFound(
            f"no key {reference}",
            "it was deleted after the plan was made",
            Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
        )
    return reports[0]


def reports_for(session: CliSession, keys: Sequence[Key]) -> Reports:
    """Fetch the reports that may describe `keys`: with one search for each, or one full listing for many."""
    if len(keys) > MOST_SEARCHES:
        return reports_of(session.keys()[0])
    reports: dict[Identity, list[ReportedKey]] = {}
    for key in keys:
        if key.identity.object_class not in _KEY_CLASSES:
            continue
        if key.reference:
            listed = list(session.keys({"key-reference": key.reference})[0])
        else:
            listed = reported_keys(session, key.identity, check_value(key) or key.search_value)
        known = reports.setdefault(key.identity, [])
        known_references = {report.reference for report in known}
        known += [report for report in listed if report.reference not in known_references]
    return reports


def matching_reports(key: Key, reports: Reports) -> Sequence[ReportedKey]:
    """Return the reports that may describe a key; candidates are narrowed down by key-reference or fingerprint.

    The candidates are the reports with the key's identity, except those that are known to have another owner. A key
    whose label differs between HSMs is listed without one.
    """
    candidates = reports_about(key, reports)
    if not candidates:
        unlabelled = reports.get(key.identity._replace(label=b""), ())
        candidates = [report for report in unlabelled if "label" in report.differing]
    if key.reference:
        return [report for report in candidates if report.reference == key.reference]
    if len(candidates) == 1 and (candidates[0].label or key.identity.key_id):
        return candidates
    return [report for report in candidates if has_fingerprint(report, key.material)]


def with_references(keys: Sequence[Key], reports: Reports) -> list[Key]:
    """Return the keys with their key-references, where reports show them. Equal keys get one each, in any order."""
    references = {}
    for key in dict.fromkeys(keys):
        candidates = matching_reports(key, reports)
        if len(candidates) > 1:
            candidates = [report for report in candidates if is_alike(report, key)]
        references[key] = iter([report.reference for report in candidates])
    return [replace(key, reference=next(references[key], "")) for key in keys]


def is_alike(report: ReportedKey, key: Key) -> bool:
    """Return whether a report has the key's type, size and flags, as far as both have them."""
    reported = as_key(report)
    flags = {name.replace("-", "_") for name in report.attributes} - key.unknown
    return reported.algorithm == key.algorithm and reported.attributes & flags == key.attributes & flags


def is_label_unknown(report: ReportedKey) -> bool:
    """Return whether the HSMs disagree about the label, or cloudhsm-cli may have replaced bytes that are no UTF-8."""
    return "label" in report.differing or "\\x" in report.label or "\N{REPLACEMENT CHARACTER}" in report.label


def is_same_key(report: ReportedKey, key: Key) -> bool:
    """Return whether a report has the key's class, id, fingerprint and, as far as it shows one, label."""
    identity = as_key(report).identity
    if is_label_unknown(report):
        identity = identity._replace(label=key.identity.label)
    return identity == key.identity and has_fingerprint(report, key.material)


def only_match(key: Key, reports: Reports) -> ReportedKey | None:
    """Return the report about a key; None if there is none, or several."""
    candidates = matching_reports(key, reports)
    if len(candidates) == 1:
        return candidates[0]
    return None


def keys_on_some_hsms(keys: Sequence[Key], reports: Reports | Doubt | None) -> set[Key]:
    """Return the keys that cloudhsm-cli reports as missing on at least one HSM; none without reports.

    Args:
        reports: None if there are none, or a `Doubt` that says why they could not be read.
    """
    if reports is None or isinstance(reports, Doubt):
        return set()
    return {key for key in keys if any(report.is_on_some_hsms for report in matching_reports(key, reports))}


def missing_on_hsm_warnings(keys: Collection[Key], cluster_id: str) -> tuple[str, ...]:
    """Return a warning that `keys` are not on every HSM; empty if there are no such keys."""
    if not keys:
        return ()
    labels = list_names(sorted({str(key.identity) for key in keys}))
    return (f"not on every HSM: {labels}; see " + Command("sync check", cluster=cluster_id),)


def has_fingerprint(key: ReportedKey, material: Material | None) -> bool:
    """Return whether the reported key has this fingerprint; True if none is known."""
    if material is None:
        return True
    if material.kind is MaterialKind.CHECK_VALUE:
        return from_hex(key.check_value) == material.digest
    return _public_digest(key) == material.digest


def token_fingerprint(key: ReportedKey) -> Material | None:
    """Compute from a report the fingerprint that a PKCS#11 listing gives the same key.

    This works for RSA keys and public EC keys. A private RSA key has the digest of its public key, but the kind
    MODULUS, because those values do not prove the private one. Return None for keys that have only a check value.
    """
    if key.object_class == ObjectClass.PUBLIC and public_values(key):
        return Material(MaterialKind.PUBLIC, _public_digest(key))
    if key.key_type == "rsa" and public_values(key):
        return Material(MaterialKind.MODULUS, _public_digest(key))
    return None


def _public_digest(key: ReportedKey) -> bytes:
    """Return the SHA-256 of a key's public values, each first converted to the encoding that most tokens use."""
    names = ("modulus", "public-exponent") if key.key_type == "rsa" else ("ec-point",)
    parts = filter(None, (from_hex(str(key.attributes.get(name, ""))) for name in names))
    return hashlib.sha256(b"".join(map(usual_encoding, parts))).digest()


def only_report(session: CliSession, key: Key) -> ReportedKey:
    """Fetch cloudhsm-cli's report of a key.

    Raises Conflict if cloudhsm-cli does not list the key exactly once.
    """
    return single_report(key, reports_for(session, [key]))


def single_report(key: Key, listed: Reports) -> ReportedKey:
    """Return the one report about a key among `listed`, or raise Conflict."""
    reports = matching_reports(key, listed)
    if len(reports) != 1:
        why = f"cloudhsm-cli lists {len(reports)} keys with its class, id and label"
        raise Conflict(
            f"cannot find {key.identity.object_class} {key.identity}",
            why,
            Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
        )
    return reports[0]
