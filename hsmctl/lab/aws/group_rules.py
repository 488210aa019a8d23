"""The inbound rules that users have added to security groups, so that the lab's network can obey them.

moto has the rules. A copy is kept in a file, because the network is needed long before moto is loaded. The rules that
the lab itself gives client hosts in other networks are not in moto; a second file lists those that users have revoked.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

from hsmctl.lab.aws.ec2_protocol import Ec2Model, Form, parse_form
from hsmctl.lab.aws.protocol import Answer, AwsService, Call
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.folder import write_private
from hsmctl.lab.network.vpc import HSM_PORTS, Document, Row

_REVOKE = "RevokeSecurityGroupIngress"
_CHANGES = ("AuthorizeSecurityGroupIngress", _REVOKE, "ModifySecurityGroupRules")
_DESCRIBE = b"Action=DescribeSecurityGroups&Version=2016-11-15"


class GroupRules:
    """Follows the changes of inbound rules in the lab's region."""

    def __init__(self, path: Path, region: str, rest: AwsService) -> None:
        self._path = path
        self._revoked_path = path.with_name("revoked-rules.json")
        self._region = region
        self._rest = rest
        self._lock = threading.Lock()
        self.on_change: Callable[[], None] = lambda: None
        """Called before a change is answered."""
        self.document: Callable[[], Document] = dict
        """Returns the lab's network, with its own rules."""

    def gaps(self) -> Mapping[tuple[str, str], Gap]:
        """The handlers by service and operation."""
        return {("ec2", operation): self._change for operation in _CHANGES}

    def inbound(self) -> Mapping[str, list[Row]]:
        """The rules by the id of their group, in the format of DescribeSecurityGroups."""
        if not self._path.exists():
            return {}
        rules: Mapping[str, list[Row]] = json.loads(self._path.read_text())
        return rules

    def remove_revoked(self, document: Document) -> None:
        """Take the lab's own rules that users have revoked out of its network."""
        revoked = self._revoked()
        for group in document["SecurityGroups"]:
            if ranges := revoked.get(group["GroupId"]):
                group["IpPermissions"] = [rule for rule in group["IpPermissions"] if _ranges(rule).isdisjoint(ranges)]

    def _revoked(self) -> dict[str, list[str]]:
        """Return the address ranges by the id of their group."""
        if not self._revoked_path.exists():
            return {}
        revoked: dict[str, list[str]] = json.loads(self._revoked_path.read_text())
        return revoked

    def _revoke_own_rules(self, form: Form) -> bool:
        """Revoke the address ranges of a request, if the lab's own rules allow all of them; returns whether they do."""
        group_id = form.get("GroupId", "")
        ranges = {value for name, value in form.items() if name.endswith("CidrIp")}
        ports = {value for name, value in form.items() if name.endswith(("FromPort", "ToPort"))}
        groups = [group for group in self.document()["SecurityGroups"] if group["GroupId"] == group_id]
        own_ranges = {cidr for group in groups for rule in group["IpPermissions"] for cidr in _ranges(rule)}
        if not ranges or not ranges <= own_ranges or ports != set(map(str, HSM_PORTS)) or form.get("DryRun") == "true":
            return False
        with self._lock:
            revoked = self._revoked()
            revoked.setdefault(group_id, []).extend(sorted(ranges))
            write_private(self._revoked_path, json.dumps(revoked).encode())
        return True

    def _change(self, call: Call) -> Answer:
        form = parse_form(call.body)
        if call.region == self._region and form.get("Action") == _REVOKE and self._revoke_own_rules(form):
            self.on_change()
            return Ec2Model().answer(_REVOKE, {"Return": True})
        answer = self._rest.answer(call)
        if call.region != self._region or answer.status != 200:
            return answer
        with self._lock:
            listing = self._rest.answer(replace(call, body=_DESCRIBE))
            groups = ElementTree.fromstring(listing.body).findall("{*}securityGroupInfo/*")  # noqa: S314 - moto's answer
            rules = {group.findtext("{*}groupId"): _inbound(group) for group in groups}
            write_private(self._path, json.dumps(rules).encode())
        self.on_change()
        return answer


def _ranges(rule: Row) -> set[str]:
    return {entry["CidrIp"] for entry in rule.get("IpRanges", ())}


def _inbound(group: ElementTree.Element) -> list[Row]:
    return [_rule(rule) for rule in group.findall("{*}ipPermissions/*")]


def _rule(rule: ElementTree.Element) -> Row:
    row: Row = {
        "IpProtocol": rule.findtext("{*}ipProtocol"),
        "IpRanges": [{"CidrIp": cidr.text} for cidr in rule.findall("{*}ipRanges/*/{*}cidrIp")],
        "UserIdGroupPairs": [{"GroupId": group_id.text} for group_id in rule.findall("{*}groups/*/{*}groupId")],
    }
    for name, tag in (("FromPort", "{*}fromPort"), ("ToPort", "{*}toPort")):
        if port := rule.findtext(tag):
            row[name] = int(port)
    return row
