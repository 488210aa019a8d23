"""The inbound rules that users have added to security groups, so that the lab's network can obey them.

moto has the rules. A copy is kept in a file, because the network is needed long before moto is loaded.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

from hsmctl.lab.aws.protocol import Answer, AwsService, Call
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.folder import write_private
from hsmctl.lab.network.vpc import Row

_CHANGES = ("AuthorizeSecurityGroupIngress", "RevokeSecurityGroupIngress", "ModifySecurityGroupRules")
_DESCRIBE = b"Action=DescribeSecurityGroups&Version=2016-11-15"


class GroupRules:
    """Follows the changes of inbound rules in the lab's region."""

    def __init__(self, path: Path, region: str, rest: AwsService) -> None:
        self._path = path
        self._region = region
        self._rest = rest
        self._lock = threading.Lock()
        self.on_change: Callable[[], None] = lambda: None
        """Called before a change is answered."""

    def gaps(self) -> Mapping[tuple[str, str], Gap]:
        """The handlers by service and operation."""
        return {("ec2", operation): self._change for operation in _CHANGES}

    def inbound(self) -> Mapping[str, list[Row]]:
        """The rules by the id of their group, in the format of DescribeSecurityGroups."""
        if not self._path.exists():
            return {}
        rules: Mapping[str, list[Row]] = json.loads(self._path.read_text())
        return rules

    def _change(self, call: Call) -> Answer:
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
