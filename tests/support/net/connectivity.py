"""The connectivity scenarios: documents to read, change and check."""

import atexit
import copy
import json
import shutil
import tempfile
from functools import cache
from pathlib import Path
from typing import Any

from support.net.network_case_list import CASES

from hsmctl.net.explain import explain, load
from hsmctl.net.rules.finding import FindingCode, NetFinding, PairResult

NAMES = tuple(CASES)

type Document = dict[str, Any]


def scenario(name: str) -> Document:
    """A copy of a scenario's document, free to be changed."""
    document: Document = json.loads(_text(name))
    return document


def row(document: Document, section: str, identifier: str) -> Document:
    """The row of a section that has this id in one of its own fields."""
    found: Document = next(row for row in document["snapshot"][section] if identifier in row.values())
    return found


def ask(document: Document) -> PairResult:
    """The result for the HSM that the document selects."""
    asked = explain(load(document)).asked
    assert asked is not None
    return asked


def codes(pair: PairResult) -> set[FindingCode]:
    """The codes of all findings."""
    return {finding.code for finding in pair.findings}


def deciding(pair: PairResult) -> set[FindingCode]:
    """The codes of the findings because of which the verdict is not reachable."""
    return {finding.code for finding in pair.findings if finding.severity in ("block", "unknown", "degraded")}


def finding(pair: PairResult, code: FindingCode) -> NetFinding:
    """The first finding with this code."""
    return next(found for found in pair.findings if found.code is code)


def large_network() -> Document:
    """`transit` with 32 HSMs, 20 clients and 3 ports, and with route tables and ACLs of realistic size."""
    document = scenario("transit")
    snapshot = document["snapshot"]
    interfaces = snapshot["NetworkInterfaces"]
    for number in range(32):
        zone = number % 3 + 1
        own = {"NetworkInterfaceId": f"eni-x{number}", "PrivateIpAddress": f"10.0.{zone}.{100 + number}"}
        interfaces.append(copy.deepcopy(row(document, "NetworkInterfaces", f"eni-h{zone}")) | own)
    for number in range(20):
        own = {"NetworkInterfaceId": f"eni-c{number}", "PrivateIpAddress": f"10.1.11.{50 + number}"}
        interfaces.append(copy.deepcopy(row(document, "NetworkInterfaces", "eni-c")) | own)
    for acl in snapshot["NetworkAcls"]:
        deny = {"RuleAction": "deny", "Protocol": "-1"}
        acl["Entries"] += [
            {**deny, "RuleNumber": number + 1, "Egress": bool(number % 2), "CidrBlock": f"172.16.{number}.0/24"}
            for number in range(20)
        ]
    for table in snapshot["RouteTables"]:
        table["Routes"] += [
            {"DestinationCidrBlock": f"172.16.{number}.0/24", "GatewayId": "igw-1", "State": "active"}
            for number in range(100)
        ]
    hop = {"ResourceId": "vpc-z", "ResourceType": "vpc", "TransitGatewayAttachmentId": "att-z"}
    snapshot["TgwRoutes"]["tgw-rtb-1"] += [
        {
            "DestinationCidrBlock": f"172.{20 + number // 250}.{number % 250}.0/24",
            "Type": "propagated",
            "State": "active",
            "TransitGatewayAttachments": [hop],
        }
        for number in range(1000)
    ]
    hsms = [{"HsmId": f"hsm-x{number}", "EniId": f"eni-x{number}", "State": "ACTIVE"} for number in range(32)]
    clients = [{"kind": "eni", "id": f"eni-c{number}"} for number in range(20)]
    return document | {"hsms": hsms, "hsm": hsms[0], "clients": clients, "ports": [2223, 2224, 2225]}


def snapshot_file(name: str) -> str:
    """The path of a file with the scenario's document."""
    path = _folder() / f"{name}.json"
    path.write_text(_text(name), encoding="utf-8")
    return str(path)


@cache
def _folder() -> Path:
    folder = tempfile.mkdtemp(prefix="hsmctl-networks-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return Path(folder)


@cache
def _text(name: str) -> str:
    return json.dumps(CASES[name]())
