"""Tracks users' changes to the inbound rules of security groups, so that the lab's emulated network obeys them.

The library moto handles the EC2 requests and holds the rules. A copy is kept in a file, because the network is needed
long before moto is loaded.

The lab also has built-in rules, which admit client hosts in other networks. They are not in moto, but only in the
network document. A second file lists those that users have revoked.
"""

import json
import threading
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

from hsmctl.lab.aws.ec2_protocol import Ec2Model, Form, parse_form
from hsmctl.lab.aws.protocol import AwsRequest, AwsResponse, AwsService
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.folder import write_private
from hsmctl.lab.network.vpc import HSM_PORTS, Document, Row

_REVOKE = "RevokeSecurityGroupIngress"
_CHANGING_OPERATIONS = ("AuthorizeSecurityGroupIngress", _REVOKE, "ModifySecurityGroupRules")
_DESCRIBE_GROUPS_FORM = b"Action=DescribeSecurityGroups&Version=2016-11-15"


class GroupRules:
    """Intercepts the EC2 requests that change inbound rules in the lab's region."""

    def __init__(self, path: Path, region: str, moto: AwsService) -> None:
        self._path = path
        self._revoked_path = path.with_name("revoked-rules.json")
        self._region = region
        self._moto = moto
        self._lock = threading.Lock()
        self.on_change: Callable[[], None] = lambda: None
        """Called before a change is answered."""
        self.document: Callable[[], Document] = dict
        """Returns the lab's network, with its own rules."""

    def gaps(self) -> Mapping[tuple[str, str], Gap]:
        """Return the handlers that the router calls instead of moto, by service and operation."""
        return {("ec2", operation): self._handle_change for operation in _CHANGING_OPERATIONS}

    def inbound(self) -> Mapping[str, list[Row]]:
        """Return the copy of moto's inbound rules, by group id, in the format of DescribeSecurityGroups."""
        if not self._path.exists():
            return {}
        rules: Mapping[str, list[Row]] = json.loads(self._path.read_text())
        return rules

    def remove_revoked(self, document: Document) -> None:
        """Remove the built-in rules that users have revoked from a network document."""
        revoked = self._read_revoked_ranges()
        for group in document["SecurityGroups"]:
            if ranges := revoked.get(group["GroupId"]):
                group["IpPermissions"] = [
                    rule for rule in group["IpPermissions"] if _cidr_ranges(rule).isdisjoint(ranges)
                ]

    def _read_revoked_ranges(self) -> dict[str, list[str]]:
        """Return the CIDR ranges of the revoked built-in rules, by group id."""
        if not self._revoked_path.exists():
            return {}
        revoked: dict[str, list[str]] = json.loads(self._revoked_path.read_text())
        return revoked

    def _revoke_built_in_rules(self, form: Form) -> bool:
        """Record the revocation and return True if the request names only built-in rules.

        That is so if it names at least one CIDR range, the network document has each of these ranges in that group, its
        ports are exactly `HSM_PORTS` (2223 and 2225), and it is no dry run. Otherwise nothing is changed, and the
        request is left to moto.
        """
        group_id = form.get("GroupId", "")
        ranges = {value for name, value in form.items() if name.endswith("CidrIp")}
        ports = {value for name, value in form.items() if name.endswith(("FromPort", "ToPort"))}
        groups = [group for group in self.document()["SecurityGroups"] if group["GroupId"] == group_id]
        built_in_ranges = {cidr for group in groups for rule in group["IpPermissions"] for cidr in _cidr_ranges(rule)}
        if (
            not ranges
            or not ranges <= built_in_ranges
            or ports != set(map(str, HSM_PORTS))
            or form.get("DryRun") == "true"
        ):
            return False
        with self._lock:
            revoked = self._read_revoked_ranges()
            revoked.setdefault(group_id, []).extend(sorted(ranges))
            write_private(self._revoked_path, json.dumps(revoked).encode())
        return True

    def _handle_change(self, call: AwsRequest) -> AwsResponse:
        """Revoke built-in rules, or else let moto make the change and refresh the copy of its rules."""
        form = parse_form(call.body)
        if call.region == self._region and form.get("Action") == _REVOKE and self._revoke_built_in_rules(form):
            self.on_change()
            return Ec2Model().answer(_REVOKE, {"Return": True})
        answer = self._moto.answer(call)
        if call.region != self._region or answer.status != 200:
            return answer
        with self._lock:
            listing = self._moto.answer(replace(call, body=_DESCRIBE_GROUPS_FORM))
            groups = ElementTree.fromstring(listing.body).findall("{*}securityGroupInfo/*")  # noqa: S314 - moto's answer
            rules = {group.findtext("{*}groupId"): _parse_inbound_rules(group) for group in groups}
            write_private(self._path, json.dumps(rules).encode())
        self.on_change()
        return answer


def _cidr_ranges(rule: Row) -> set[str]:
    return {entry["CidrIp"] for entry in rule.get("IpRanges", ())}


def _parse_inbound_rules(group: ElementTree.Element) -> list[Row]:
    return [_parse_rule(rule) for rule in group.findall("{*}ipPermissions/*")]


def _parse_rule(rule: ElementTree.Element) -> Row:
    row: Row = {
        "IpProtocol": rule.findtext("{*}ipProtocol"),
        "IpRanges": [{"CidrIp": cidr.text} for cidr in rule.findall("{*}ipRanges/*/{*}cidrIp")],
        "UserIdGroupPairs": [{"GroupId": group_id.text} for group_id in rule.findall("{*}groups/*/{*}groupId")],
    }
    for name, tag in (("FromPort", "{*}fromPort"), ("ToPort", "{*}toPort")):
        if port := rule.findtext(tag):
            row[name] = int(port)
    return row
