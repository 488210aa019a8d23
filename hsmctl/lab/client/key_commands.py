"""Key management commands of the emulated cloudhsm-cli (cloudhsm_cli-key and its pages).

A listing combines the answers of all connected HSMs, which gives coverage and `inconsistent`. The token of a page is an
offset. A token key can be created or used only when it is available on two HSMs; the client reports a failure of this
check only after a long wait (user guide, manage-key-sync; 87 s reported in RadiumGu/pix-proxy-samples).
"""

from __future__ import annotations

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
NEEDED = 2
UNAVAILABLE = "Cannot perform the requested key operation as the key must be available on at least 2 HSMs"
_NAMED_UNAVAILABLE = (
    "Key {} does not meet the availability requirements - "
    "The key must be available on at least 2 HSMs before being used"
)
_HEX = re.compile("0x([0-9a-f]{2})+")
Said = list[Mapping[str, Any]]
"""The entries for one key, from each HSM that has it."""
Found = dict[str, Said]
"""Entries by key-reference."""
Groups = Mapping[str, Sequence[HsmConnection]]
"""The HSMs by the digest of their keys."""


def list_keys(session: ToolSession, asked: ParsedCommand) -> Data:
    """List one page of the matching keys."""
    cluster = session.connect_logged_in(asked)
    check_availability(session, cluster)
    start = _number(asked, "starting-token", 0)
    login_of = session.login_of(cluster)
    filters = asked.many("filter")
    is_search = bool(_indexed(filters))
    groups = None
    if is_search:
        cluster.ask_all("ping")  # drops an HSM that has gone away
    else:
        groups = cluster.grouped("key digest", continued=start > 0)
    if not start or cluster.last_listing[0] != (groups, filters, login_of):
        cluster.last_listing = (groups, filters, login_of), find_keys(cluster, filters, groups)
    found = cluster.last_listing[1]
    if session.strict_list:
        for reference, said in found.items():
            message = _NAMED_UNAVAILABLE.format(int(reference, 16)) if session.strict_list == "named" else UNAVAILABLE
            check_availability(session, cluster, said, message)
    chosen = list(found)[start : start + _number(asked, "max-items", PAGE)]
    verbose = asked.typed("verbose") and login_of is not None and login_of.role != "admin"
    shown = found
    if verbose and chosen and not is_search:
        shown = collect_keys(cluster, groups, full=True, references=chosen)
    chosen = [reference for reference in chosen if reference in shown]  # the others were deleted meanwhile
    page = [key_entry(reference, shown[reference], len(cluster.hsms), full=verbose) for reference in chosen]
    following = start + len(page)
    return {
        "matched_keys": page,
        "total_key_count": len(found),
        "returned_key_count": len(page),
        **({"next_token": str(following)} if following < len(found) else {}),
    }


def delete(session: ToolSession, asked: ParsedCommand) -> Data:
    """Delete a key on every HSM."""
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
    said = collect_keys(source, full=True, references=[reference])[reference]
    if len(said) < len(source.hsms) or any(each != said[0] for each in said):
        raise CommandError("The selected key is not synchronized throughout the cluster")
    key = ask_one(source, "key read", reference=reference)
    failed = _write_to_all(destination, key)
    if failed:
        raise CommandError(f"Key replicate failed on {failed} of {len(destination.hsms)} connections")
    shown = collect_keys(destination, full=True, references=[reference])[reference]
    return {
        "key": key_entry(reference, shown, len(destination.hsms), full=True),
        "message": "Successfully replicated key",
    }


def find_keys(cluster: ClusterConnections, filters: Sequence[str], groups: Groups | None = None) -> Found:
    """Return the keys that match all filters, sorted by reference.

    Raises:
        CommandError: a filter is not valid.
    """
    wanted = [_filter(each) for each in filters]
    if having := _indexed(filters):
        found = _search(cluster, having)
    else:
        found = collect_keys(cluster, groups, full=any(name not in ("key-reference", "label") for name, _ in wanted))
    return {
        reference: said
        for reference, said in sorted(found.items())
        if all(_matches(reference, said[0]["attributes"], name, value) for name, value in wanted)
    }


def collect_keys(
    cluster: ClusterConnections, groups: Groups | None = None, *, full: bool, references: Sequence[str] | None = None
) -> Found:
    """Collect every HSM's entries for all keys, or for these references. HSMs with the same keys are asked once."""
    found: Found = {}
    for line, *others in (groups or cluster.grouped("key digest")).values():
        for batch in cluster.stream_from(line, "key list", full=full, references=references):
            for key in batch["keys"]:
                found.setdefault(key["reference"], []).extend([key] * (1 + len(others)))
    return found


def only_key(found: Found) -> tuple[str, Said]:
    """Return the only key in a result."""
    if len(found) != 1:
        what = f"Key selection criteria matched {len(found)} keys"
        raise CommandError(f"{what}. Refine selection criteria to select a single key.")
    return next(iter(found.items()))


def key_entry(reference: str, said: Said, of: int, *, full: bool) -> dict[str, object]:
    """Return a key in the printed format."""
    attributes = _common_attributes(said)
    if not full:
        return {"key-reference": reference, "attributes": {"label": attributes["label"]}}
    return {"key-reference": reference, "key-info": _key_info(said, of), "attributes": attributes}


def check_availability(
    session: ToolSession, cluster: ClusterConnections, said: Said | None = None, message: str = UNAVAILABLE
) -> None:
    """Check that a key is available on at least two HSMs, unless the client is configured without this check."""
    there = len(cluster.hsms) if said is None else min(len(said), len(cluster.hsms))
    login_of = session.login_of(cluster)
    admin = login_of is not None and login_of.role == "admin"
    if cluster.cluster.availability_check and there < NEEDED and not admin:
        time.sleep(session.availability_seconds)
        raise CommandError(message)


def ask_one(cluster: ClusterConnections, op: str, **args: object) -> Mapping[str, Any]:
    """Run an operation on one randomly chosen HSM.

    Raises:
        CommandError: the HSM refuses.
    """
    line = random.choice(cluster.hsms)  # noqa: S311 - it balances load
    *_, answer = cluster.stream_from(line, op, **args)
    return answer


def select_key(session: ToolSession, cluster: ClusterConnections, filters: Sequence[str]) -> str:
    """Return the reference of the only matching key, after the availability check.

    Raises:
        CommandError: no key matches, or more than one, or it is on too few HSMs.
    """
    reference, said = only_key(find_keys(cluster, filters))
    check_availability(session, cluster, said)
    return reference


def _connect_and_select_key(session: ToolSession, asked: ParsedCommand) -> tuple[ClusterConnections, str]:
    cluster = session.connect_logged_in(asked)
    return cluster, select_key(session, cluster, asked.many("filter"))


def _write_to_all(destination: ClusterConnections, key: Mapping[str, Any]) -> int:
    """Write a key to every HSM; returns the number of failures."""
    failed = 0
    for line in tuple(destination.hsms):
        try:
            list(destination.stream_from(line, "key write", **key))
        except CommandError:
            failed += 1
    return failed


def _indexed(filters: Sequence[str]) -> dict[str, Any]:
    """Return the filters by which an HSM finds keys without reading the others; empty if there are none."""
    wanted = dict(map(_filter, filters))
    if reference := re.fullmatch("0x([0-9a-f]{1,16})", wanted.get("key-reference", "")):
        return {"references": [f"0x{reference[1]:0>16}"]}
    having = {name: wanted[name][2:] for name in ("id", "check-value") if _HEX.fullmatch(wanted.get(name, ""))}
    if "label" in wanted and "\\" not in wanted["label"]:  # a backslash may stand for a byte that is not UTF-8
        having["label"] = wanted["label"].encode(errors="surrogateescape").hex()
    return having


def _search(cluster: ClusterConnections, having: Mapping[str, Any]) -> Found:
    """Collect every HSM's whole entries for the keys that match on any HSM."""

    def entries(wanted: Mapping[str, Any]) -> list[Mapping[str, Any]]:
        lines = tuple(cluster.hsms)
        batches = (batch for line in lines for batch in cluster.stream_from(line, "key list", full=True, having=wanted))
        return [key for batch in batches for key in batch["keys"]]

    found: Found = {}
    for key in entries({"references": sorted({key["reference"] for key in entries(having)})}):
        found.setdefault(key["reference"], []).append(key)
    return found


def _filter(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not equals or not (name == "key-reference" or name.startswith("attr.")):
        raise CommandError(f"Invalid filter {text}")
    return name.removeprefix("attr."), value


def _matches(reference: str, attributes: Mapping[str, Any], name: str, value: str) -> bool:
    if name == "key-reference":
        if value.startswith("0x"):
            return int(reference, 16) == int(value, 16)
        return False
    known = attributes.get(name)
    return (str(known).lower() if isinstance(known, bool) else str(known)) == value


def _common_attributes(said: Said) -> Mapping[str, object]:
    different: list[Mapping[str, object]] = list({id(each): each["attributes"] for each in said}.values())
    if len(different) == 1:
        return different[0]
    names = dict.fromkeys(name for each in different for name in each)
    return {name: common_value([each.get(name) for each in different]) for name in names}


def _key_info(said: Said, of: int) -> dict[str, object]:
    manage, use = said[0].get("quorum", (0, 0))
    sharers = dict.fromkeys(user for each in said for user in each["shared"])
    return {
        "key-owners": [{"username": said[0]["owner"], "key-coverage": coverage(len(said), of)}],
        "shared-users": [
            {"username": user, "key-coverage": coverage(sum(user in each["shared"] for each in said), of)}
            for user in sharers
        ],
        "key-quorum-values": {"manage-key-quorum-value": manage, "use-key-quorum-value": use},
        "cluster-coverage": coverage(len(said), of),
    }


def _number(asked: ParsedCommand, name: str, usual: int) -> int:
    text = asked.text(name)
    if text and not text.isdecimal():
        raise CommandError(f"Invalid value {text} for {name}")
    if text:
        return int(text)
    return usual
