"""Joins the two listings of a cluster's keys, so that the newer one says which keys there are.

The PKCS#11 library alone lists certificates and data objects, and cloudhsm-cli alone the keys of other crypto users.
"""

from dataclasses import replace

from hsmctl.base.pem import from_hex
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.finding.all_users import key_from_report, merge_reported_keys
from hsmctl.key.finding.cli_reports import (
    has_fingerprint,
    is_label_unknown,
    is_same_key,
    matching_reports,
    token_fingerprint,
)
from hsmctl.key.finding.listing import ReplicaListing
from hsmctl.key.rules.all_keys import AllKeys
from hsmctl.key.rules.sharing import reports_of
from hsmctl.screens.state.facts.cli_listing import CliListing
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.token.rules.key import Key, MaterialKind
from hsmctl.token.rules.key_purpose import POSSIBLE_USES, USES
from hsmctl.token.rules.replica import Inventory

_CHANGEABLE_FLAGS = (*USES, "extractable", "modifiable", "destroyable", "trusted", "wrap_with_trusted")


def present_keys(listing: ReplicaListing, cli: CliListing) -> AllKeys:
    """Return the objects of both listings. Only a whole listing, from every HSM, can take a key away."""
    user = listing.inventory.user.lower()
    reported = cli.listing
    if user in reported.listed_by[1:]:  # the merge expects that the token's user has listed first
        own_references = (report.reference for report in reported.keys if report.is_visible_to(user))
        reported = replace(reported, lister={**reported.lister, **dict.fromkeys(own_references, user)})
    is_whole = user in reported.listed_by and not reported.missed_keys and 0 < len(cli.hsm_ids) <= cli.connected
    if is_whole and cli.at > listing.inventory.taken_at:
        listing = replace(listing, inventory=_update_inventory(listing.inventory, reported))
    return merge_reported_keys(listing, reported)


def is_namesake(report: ReportedKey, key: Key) -> bool:
    """Return whether the fingerprints show two keys, as when one was replaced between the two listings."""
    if key.material is None or report.differing:
        return False
    if key.material.kind is MaterialKind.CHECK_VALUE:
        is_comparable = bool(from_hex(report.check_value))
    else:
        reported = token_fingerprint(report)
        is_comparable = reported is not None and reported.kind is key.material.kind
    return is_comparable and not has_fingerprint(report, key.material)


def _update_inventory(inventory: Inventory, reported: ClusterKeyListing) -> Inventory:
    """Return what the library would list now, which saves a login."""
    user = inventory.user.lower()
    added = {report.reference: report for report in reported.keys if reported.lister[report.reference] == user}
    reports = reports_of(added.values())
    unlabelled = [report for report in added.values() if is_label_unknown(report)]
    keys = []
    for key in inventory.keys:
        if key.identity.object_class not in POSSIBLE_USES:
            keys.append(key)
            continue
        candidates = matching_reports(key, reports) or [report for report in unlabelled if is_same_key(report, key)]
        unused = (report for report in candidates if report.reference in added)
        if report := next((report for report in unused if not is_namesake(report, key)), None):
            keys.append(_as_reported(key, added.pop(report.reference)))
    keys += (key_from_report(report, user) for report in added.values() if report.token)
    return replace(inventory, keys=tuple(keys), total=None if reported.count.keys is not None else inventory.total)


def _as_reported(key: Key, report: ReportedKey) -> Key:
    flags = {name: report.attributes.get(name.replace("_", "-")) for name in _CHANGEABLE_FLAGS}
    turned_on = {name for name, value in flags.items() if value is True}
    turned_off = {name for name, value in flags.items() if value is False}
    return replace(key, attributes=(key.attributes | turned_on) - turned_off)
