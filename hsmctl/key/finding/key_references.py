"""Lets the operator name a key by its key reference, the hexadecimal number that cloudhsm-cli shows.

PKCS#11 does not know key references. When a key command is given one, this service asks cloudhsm-cli for the key's
class, id and label, and returns a `KeyName` whose URI finds exactly that key through PKCS#11.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.key.finding.cli_reports import (
    ClusterKeys,
    has_fingerprint,
    is_alike,
    is_label_unknown,
    reports_for,
    with_references,
)
from hsmctl.key.finding.listing import Keys
from hsmctl.key.rules.sharing import reported_identity
from hsmctl.sync.replicas.key_coverage import reported_keys
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_name import KeyName, NoSuchKey
from hsmctl.token.rules.key_pairs import check_value
from hsmctl.token.rules.key_purpose import USES
from hsmctl.token.rules.pkcs11_uri import Uri, exact_uris
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession


class KeyReferences(Service):
    """Translates key-references for PKCS#11, which does not know them."""

    def resolve(self, replicas: Sequence[Replica], name: KeyName, seconds: float) -> KeyName:
        """Return a name by which PKCS#11 finds the key that `name` refers to.

        `name` is returned unchanged if it is no key reference, if the token is no cluster, or if a key has that text as
        its label.

        Raises Conflict if no key has this reference, PKCS#11 does not find it, or cloudhsm-cli cannot be used.

        Args:
            replicas: The cluster's PKCS#11 tokens or HSMs, which are tried in turn until one answers.
            seconds: The time limit for the search on the token, and also for asking cloudhsm-cli.
        """
        if not name.reference or not replicas or not replicas[0].cluster_id:
            return name
        return self.use(Keys).search(replicas, partial(self._resolve, name, seconds), seconds=seconds)

    def add_to(self, replica: Replica, keys: Sequence[Key], seconds: float) -> list[Key]:
        """Return the keys with their key-references."""
        with self.use(ClusterKeys).session(replica, seconds) as (_, session):
            return with_references(keys, reports_for(session, keys))

    def belong_to_others(self, replica: Replica, keys: Sequence[Key]) -> bool:
        """Return whether cloudhsm-cli reports another crypto user as the owner of each key."""
        if not (replica.cluster_id and self.connection.host_names(replica.cluster_id)):
            return False
        user = self.connection.logins.get(replica).user.lower()
        reports = self.use(ClusterKeys).reports(replica, keys, seconds_left())
        return all(report and report.owner.lower() not in ("", user) for report in reports)

    def _resolve(self, name: KeyName, seconds: float, replica: Replica, search: KeySearch) -> KeyName:
        """Ask cloudhsm-cli for the key with the reference, and find the same key on the token `replica`."""
        if search.find_named([name]):
            return name
        try:
            with self.use(ClusterKeys).session(replica, seconds) as (_, session):
                reported = session.keys({"key-reference": name.reference})[0]
                is_doubtful = any(report.is_on_some_hsms and _has_twin(session, report) for report in reported)
        except HsmctlError as error:
            why = f"only cloudhsm-cli knows key-references: {error.what}: {error.why}"
            raise Conflict(f"cannot look up {name.text}", why, error.hint) from error
        identity = reported_identity(reported[0]) if reported else None
        if identity is None:
            why = f"no key with this key-reference or label is visible to this user on {replica.cluster_id}"
            hint = Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"})
            raise NoSuchKey(f"no key {name.text}", why, hint, name=name)
        report = reported[0]
        has_label = bool(identity.label) and not is_label_unknown(report)
        namesakes = search.find_identities([identity]) if has_label else _find_without_label(search, report)
        is_certain = has_label and len(namesakes) == 1 and report.coverage != INCONSISTENT
        matches = [key for key in namesakes if is_certain or _may_be(report, key)]
        # The HSM that answered may lack the key, and show only its twin.
        may_be_other = is_doubtful and len(matches) == 1 and not matches[0].reference
        if may_be_other or len({key.identity for key in matches}) != 1:
            raise _not_found_error(name, report, replica, len(matches))
        # Keys with the same name and fingerprint can still differ in size and attributes.
        alike = [match for match in matches if is_alike(report, match)]
        uses = as_key(report).attributes.intersection(USES)
        key = max(alike or matches, key=lambda match: match.attributes.intersection(USES) == uses)
        uri = Uri.parse(exact_uris(namesakes)(key))
        if "label" in report.differing and key.material:  # the next search may be answered by another HSM
            uri = replace(uri, label=None, fingerprint=uri.fingerprint or key.material.digest.hex())
        has_own_flags = len(alike) == 1 and [match.attributes for match in matches].count(key.attributes) == 1
        is_consistent = report.coverage != INCONSISTENT and not report.differing
        return KeyName(
            text=name.text,
            uri=uri,
            referenced=replace(key, reference=report.reference),
            accepts_twin=is_consistent and (key.has_unique_fingerprint or has_own_flags),
        )


def _has_twin(session: CliSession, report: ReportedKey) -> bool:
    """Return whether any HSM has another key with this key's class, id, label and check value."""
    key = as_key(report)
    namesakes = map(as_key, reported_keys(session, key.identity, check_value(key)))
    return any(other.reference != key.reference and other.material == key.material for other in namesakes)


def _find_without_label(search: KeySearch, report: ReportedKey) -> list[Key]:
    candidates = search.find_like(as_key(report))
    return [key for key in candidates if is_label_unknown(report) or not key.identity.label]


def _may_be(report: ReportedKey, key: Key) -> bool:
    """Return whether a key that the token lists can be the reported one, and is not just left in its absence."""
    if key.reference:
        return key.reference == report.reference
    if key.material:
        return has_fingerprint(report, key.material)
    if key.identity.key_id:
        return True
    return report.coverage != INCONSISTENT and key.key_type == as_key(report).key_type


def _not_found_error(name: KeyName, report: ReportedKey, replica: Replica, count: int) -> Conflict:
    what = f"cannot find {name.text} over PKCS#11"
    identity = reported_identity(report)
    check = Command("sync check", cluster=replica.cluster_id, options={"--via": "login"})
    if report.coverage == INCONSISTENT:
        return Conflict(what, f"it is {identity}, which is not on every HSM", check)
    if report.differing:
        return Conflict(what, f"the HSMs disagree about its {', '.join(report.differing)}", check)
    why = f"it is {identity}, and {replica.name} has {count} keys with its class, id, label and fingerprint"
    return Conflict(what, why, Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}))
