"""The commands of the lab's emulated cloudhsm-cli that list, change, share and replicate keys.

See the user guide, cloudhsm_cli-key and its pages. A listing merges the entries of all connected HSMs, and shows
`inconsistent` where they differ. A page token is an offset.

The key availability check lets a token key be created or used only when it is available on two HSMs. The client reports
its failure only after a long wait (user guide, manage-key-sync; 87 s reported in RadiumGu/pix-proxy-samples).
"""

import base64
import random
import re
import time
from collections.abc import Mapping, Sequence
from typing import Any

from hsmctl.lab.client.answer import CommandError, Data
from hsmctl.lab.client.command_parser import ParsedCommand
from hsmctl.lab.client.connection import HsmConnection
from hsmctl.lab.client.hsm_connections import ClusterConnections, common_value, coverage
from hsmctl.lab.client.session import ToolSession

PAGE = 10
"""The default number of keys in a page."""
NEEDED = 2
"""The number of HSMs that the key availability check requires."""
UNAVAILABLE = "Cannot perform the requested key operation as the key must be available on at least 2 HSMs"
_NAMED_UNAVAILABLE = (
    "Key {} does not meet the availability requirements - "
    "The key must be available on at least 2 HSMs before being used"
)
_HEX = re.compile("0x([0-9a-f]{2})+")
type KeyEntries = list[Mapping[str, Any]]
"""The entries for one key, from each HSM that has it. An entry has the key's `reference`, its `owner`, the users it is
`shared` with, and its `attributes` by their names in cloudhsm-cli. A "full" entry has all attributes, and `quorum` with
the approvals to manage and to use the key. Any other has only the label."""
type EntriesByReference = dict[str, KeyEntries]
type Groups = Mapping[str, Sequence[HsmConnection]]
"""The HSMs by the digest of their keys."""


def list_keys(session: ToolSession, asked: ParsedCommand) -> Data:
    """List one page of the matching keys.

    With a filter by reference, label, id or check value, each HSM searches its index and returns full entries.
    Otherwise the HSMs are grouped by a digest of their keys, one of each group lists them all, and `--verbose` fetches
    full entries for this page only. An admin sees only labels.

    A later page reuses the matches of the previous one, unless the digests, the filters or the login have changed.

    `session.strict_list` is a lab setting that is normally empty. If it is set, every match must pass the key
    availability check, or the whole listing fails; with `named`, the error names the key.
    """
    cluster = session.connect_logged_in(asked)
    check_availability(session, cluster)
    start = _integer_option(asked, "starting-token", 0)
    credentials = session.login_of(cluster)
    filters = asked.many("filter")
    is_search = bool(_indexed_filters(filters))
    groups = None
    if is_search:
        cluster.ask_all("ping")  # drops an HSM that has gone away
    else:
        # `continued` lets an HSM reuse its digest for a later page, instead of checking every file.
        groups = cluster.group_by_answer("key digest", continued=start > 0)
    # `last_listing` is a pair: what the previous listing depended on, and the keys that it found.
    if not start or cluster.last_listing[0] != (groups, filters, credentials):
        cluster.last_listing = (groups, filters, credentials), find_keys(cluster, filters, groups)
    matching_keys = cluster.last_listing[1]
    if session.strict_list:
        for reference, entries in matching_keys.items():
            message = _NAMED_UNAVAILABLE.format(int(reference, 16)) if session.strict_list == "named" else UNAVAILABLE
            check_availability(session, cluster, entries, message)
    page_references = list(matching_keys)[start : start + _integer_option(asked, "max-items", PAGE)]
    verbose = asked.has_option("verbose") and credentials is not None and credentials.role != "admin"
    page_entries = matching_keys
    if verbose and page_references and not is_search:
        page_entries = collect_keys(cluster, groups, full=True, references=page_references)
    page_references = [
        reference for reference in page_references if reference in page_entries
    ]  # the others were deleted meanwhile
    page = [
        key_entry(reference, page_entries[reference], len(cluster.hsms), full=verbose) for reference in page_references
    ]
    next_offset = start + len(page)
    return {
        "matched_keys": page,
        "total_key_count": len(matching_keys),
        "returned_key_count": len(page),
        **({"next_token": str(next_offset)} if next_offset < len(matching_keys) else {}),
    }


def delete(session: ToolSession, asked: ParsedCommand) -> Data:
    """Delete a key on every HSM that has it.

    Here and in the other changes, `settled="missing"` means that an HSM without the key is no error, unless all lack
    it.
    """
    cluster, reference = _connect_and_select_key(session, asked)
    cluster.change("key delete", {"reference": reference}, settled="missing")
    return {"message": "Key deleted successfully"}


def set_attribute(session: ToolSession, asked: ParsedCommand) -> Data:
    """Set an attribute on every HSM that has the key."""
    cluster, reference = _connect_and_select_key(session, asked)
    args = {"reference": reference, "name": asked.text("name"), "value": asked.text("value")}
    cluster.change("key set", {**args, **session.approval(asked)}, settled="missing")
    return {"message": "Attribute set successfully"}


def share(session: ToolSession, asked: ParsedCommand) -> Data:
    """Share a key with another crypto user."""
    cluster, reference = _connect_and_select_key(session, asked)
    args = {"reference": reference, "username": asked.text("username").lower()}
    cluster.change("key share", {**args, **session.approval(asked)}, settled="missing")
    return {"message": "Key shared successfully"}


def unshare(session: ToolSession, asked: ParsedCommand) -> Data:
    """Stop sharing a key with a user."""
    cluster, reference = _connect_and_select_key(session, asked)
    args = {"reference": reference, "username": asked.text("username").lower()}
    cluster.change("key unshare", {**args, **session.approval(asked)}, settled="missing")
    return {"message": "Key unshared successfully"}  # UNCONFIRMED wording


def generate_file(session: ToolSession, asked: ParsedCommand) -> Data:
    """Write the public key, or a reference to the private key, to a PEM file."""
    encoding = asked.text("encoding")
    if encoding not in ("pem", "reference-pem"):
        raise CommandError(f"Encoding {encoding} is not emulated")
    cluster, reference = _connect_and_select_key(session, asked)
    public = base64.b64decode(ask_one(cluster, "key use", action="public", reference=reference)["result"])
    if encoding == "reference-pem":
        from hsmctl.lab.client.reference_pem import reference_pem

        public = reference_pem(public, reference)
    session.write_file(asked.text("path"), public)
    return {"message": "Successfully generated key file"}


def replicate(session: ToolSession, asked: ParsedCommand) -> Data:
    """Copy a key to a clone of its cluster."""
    source = session.log_in_from_environment(asked.text("source-cluster-id"), "")
    destination = session.log_in_from_environment(asked.text("destination-cluster-id"), "DESTINATION_")
    reference, _ = only_key(find_keys(source, asked.many("filter")))
    entries = collect_keys(source, full=True, references=[reference])[reference]
    if len(entries) < len(source.hsms) or any(entry != entries[0] for entry in entries):
        raise CommandError("The selected key is not synchronized throughout the cluster")
    key = ask_one(source, "key read", reference=reference)
    failure_count = _write_to_all(destination, key)
    if failure_count:
        raise CommandError(f"Key replicate failed on {failure_count} of {len(destination.hsms)} connections")
    replicated_entries = collect_keys(destination, full=True, references=[reference])[reference]
    return {
        "key": key_entry(reference, replicated_entries, len(destination.hsms), full=True),
        "message": "Successfully replicated key",
    }


def find_keys(cluster: ClusterConnections, filters: Sequence[str], groups: Groups | None = None) -> EntriesByReference:
    """Return the keys that match all filters, sorted by reference. Raises CommandError for a bad filter.

    Args:
        groups: The HSMs grouped by the digest of their keys, if the caller already has that.
    """
    conditions = [_parse_filter(text) for text in filters]
    if having := _indexed_filters(filters):
        candidates = _search(cluster, having)
    else:
        candidates = collect_keys(
            cluster, groups, full=any(name not in ("key-reference", "label") for name, _ in conditions)
        )
    return {
        reference: entries
        for reference, entries in sorted(candidates.items())
        if all(_matches(reference, entries[0]["attributes"], name, value) for name, value in conditions)
    }


def collect_keys(
    cluster: ClusterConnections, groups: Groups | None = None, *, full: bool, references: Sequence[str] | None = None
) -> EntriesByReference:
    """Collect every HSM's entries for all keys, or for these references. HSMs with the same keys are asked once."""
    entries_by_reference: EntriesByReference = {}
    for hsm, *others in (groups or cluster.group_by_answer("key digest")).values():
        for batch in cluster.stream_from(hsm, "key list", full=full, references=references):
            for key in batch["keys"]:
                entries_by_reference.setdefault(key["reference"], []).extend([key] * (1 + len(others)))
    return entries_by_reference


def only_key(matching_keys: EntriesByReference) -> tuple[str, KeyEntries]:
    """Return the reference and entries of the only matching key; raises CommandError for none or several."""
    if len(matching_keys) != 1:
        message = f"Key selection criteria matched {len(matching_keys)} keys"
        raise CommandError(f"{message}. Refine selection criteria to select a single key.")
    return next(iter(matching_keys.items()))


def key_entry(reference: str, entries: KeyEntries, hsm_count: int, *, full: bool) -> dict[str, object]:
    """Merge the HSMs' entries for a key into the printed format; without `full`, only the label is shown."""
    attributes = _common_attributes(entries)
    if not full:
        return {"key-reference": reference, "attributes": {"label": attributes["label"]}}
    return {"key-reference": reference, "key-info": _key_info(entries, hsm_count), "attributes": attributes}


def check_availability(
    session: ToolSession, cluster: ClusterConnections, entries: KeyEntries | None = None, message: str = UNAVAILABLE
) -> None:
    """Raise CommandError, after the client's delay, if a key is on fewer than two HSMs.

    Admins are exempt, and so is a client that is configured without this check.

    Args:
        entries: The key's entry from each HSM that has it; None checks only the number of connected HSMs.
    """
    available_count = len(cluster.hsms) if entries is None else min(len(entries), len(cluster.hsms))
    credentials = session.login_of(cluster)
    is_admin = credentials is not None and credentials.role == "admin"
    if cluster.cluster.availability_check and available_count < NEEDED and not is_admin:
        time.sleep(session.availability_seconds)
        raise CommandError(message)


def ask_one(cluster: ClusterConnections, op: str, **args: object) -> Mapping[str, Any]:
    """Run an operation on one randomly chosen HSM.

    Raises:
        CommandError: the HSM refuses.
    """
    hsm = random.choice(cluster.hsms)  # noqa: S311 - it balances load
    *_, answer = cluster.stream_from(hsm, op, **args)
    return answer


def select_key(session: ToolSession, cluster: ClusterConnections, filters: Sequence[str]) -> str:
    """Return the reference of the only matching key, after the availability check.

    Raises:
        CommandError: no key matches, or more than one, or it is on too few HSMs.
    """
    reference, entries = only_key(find_keys(cluster, filters))
    check_availability(session, cluster, entries)
    return reference


def _connect_and_select_key(session: ToolSession, asked: ParsedCommand) -> tuple[ClusterConnections, str]:
    cluster = session.connect_logged_in(asked)
    return cluster, select_key(session, cluster, asked.many("filter"))


def _write_to_all(destination: ClusterConnections, key: Mapping[str, Any]) -> int:
    """Write a key to every HSM; returns the number of failures."""
    failure_count = 0
    for hsm in tuple(destination.hsms):
        try:
            list(destination.stream_from(hsm, "key write", **key))
        except CommandError:
            failure_count += 1
    return failure_count


def _indexed_filters(filters: Sequence[str]) -> dict[str, Any]:
    """Return the filters by which an HSM finds keys without reading the others; empty if there are none.

    The result has either `references`, a list with one key-reference, or any of `label`, `id` and `check-value` in hex.
    Requests call it `having`.
    """
    conditions = dict(map(_parse_filter, filters))
    if reference := re.fullmatch("0x([0-9a-f]{1,16})", conditions.get("key-reference", "")):
        return {"references": [f"0x{reference[1]:0>16}"]}
    having = {name: conditions[name][2:] for name in ("id", "check-value") if _HEX.fullmatch(conditions.get(name, ""))}
    if "label" in conditions and "\\" not in conditions["label"]:  # a backslash may stand for a byte that is not UTF-8
        having["label"] = conditions["label"].encode(errors="surrogateescape").hex()
    return having


def _search(cluster: ClusterConnections, having: Mapping[str, Any]) -> EntriesByReference:
    """Collect every HSM's full entries for the keys that match on any HSM.

    The first round finds the references that match `having`. The second asks all HSMs for those references, and so also
    finds a copy whose label or id differs.
    """

    def entries(criteria: Mapping[str, Any]) -> list[Mapping[str, Any]]:
        hsms = tuple(cluster.hsms)
        batches = (batch for hsm in hsms for batch in cluster.stream_from(hsm, "key list", full=True, having=criteria))
        return [key for batch in batches for key in batch["keys"]]

    entries_by_reference: EntriesByReference = {}
    for key in entries({"references": sorted({key["reference"] for key in entries(having)})}):
        entries_by_reference.setdefault(key["reference"], []).append(key)
    return entries_by_reference


def _parse_filter(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not equals or not (name == "key-reference" or name.startswith("attr.")):
        raise CommandError(f"Invalid filter {text}")
    return name.removeprefix("attr."), value


def _matches(reference: str, attributes: Mapping[str, Any], name: str, value: str) -> bool:
    if name == "key-reference":
        if value.startswith("0x"):
            return int(reference, 16) == int(value, 16)
        return False
    actual_value = attributes.get(name)
    return (str(actual_value).lower() if isinstance(actual_value, bool) else str(actual_value)) == value


def _common_attributes(entries: KeyEntries) -> Mapping[str, object]:
    """Merge the HSMs' attributes of a key; one whose values differ becomes `inconsistent`."""
    # HSMs with the same keys share one entry object, so identity removes most duplicates.
    variants: list[Mapping[str, object]] = list({id(entry): entry["attributes"] for entry in entries}.values())
    if len(variants) == 1:
        return variants[0]
    names = dict.fromkeys(name for attributes in variants for name in attributes)
    return {name: common_value([attributes.get(name) for attributes in variants]) for name in names}


def _key_info(entries: KeyEntries, hsm_count: int) -> dict[str, object]:
    manage, use = entries[0].get("quorum", (0, 0))
    sharers = dict.fromkeys(user for entry in entries for user in entry["shared"])
    return {
        "key-owners": [{"username": entries[0]["owner"], "key-coverage": coverage(len(entries), hsm_count)}],
        "shared-users": [
            {"username": user, "key-coverage": coverage(sum(user in entry["shared"] for entry in entries), hsm_count)}
            for user in sharers
        ],
        "key-quorum-values": {"manage-key-quorum-value": manage, "use-key-quorum-value": use},
        "cluster-coverage": coverage(len(entries), hsm_count),
    }


def _integer_option(asked: ParsedCommand, name: str, default: int) -> int:
    text = asked.text(name)
    if text and not text.isdecimal():
        raise CommandError(f"Invalid value {text} for {name}")
    if text:
        return int(text)
    return default
