"""Handlers for the describe operations of EC2 and Direct Connect, which read the lab's network document.

In the lab's region, EC2's answers also include objects that users created in moto, except those that belong to a VPC of
the document, and their changes to a cluster's security group and to the public addresses of its subnets.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from xml.etree import ElementTree

from hsmctl.lab.aws.describe import DIRECT_CONNECT, EC2, ROWS, DescribeRequest
from hsmctl.lab.aws.ec2_protocol import NAMESPACE, Ec2Model, parse_form, parse_request
from hsmctl.lab.aws.instance_profiles import associate, with_profiles
from hsmctl.lab.aws.json_model import JsonModel
from hsmctl.lab.aws.protocol import Answer, AwsError, AwsService, Call
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.network.vpc import Document
from hsmctl.net.rules.aws_query import READ_ONE_BY_ONE, NetworkKind


def network_gaps(
    document: Callable[[], Document], region: str, rest: AwsService, *, beside: Callable[[], bool]
) -> Mapping[tuple[str, str], Gap]:
    """The handlers by service and operation.

    `rest` (moto) answers for other regions and has the objects created by users; `beside` tells whether there are any.
    """
    processes = _Ec2(document, region, rest, beside)
    lines = _DirectConnect(document, region)
    return {
        **{("ec2", name): partial(processes.answer, name) for name in EC2},
        ("ec2", "AssociateIamInstanceProfile"): processes.associate_profile,
        **{("directconnect", name): partial(lines.answer, name) for name in DIRECT_CONNECT},
    }


class _Ec2:
    def __init__(
        self, document: Callable[[], Document], region: str, rest: AwsService, beside: Callable[[], bool]
    ) -> None:
        self._document = document
        self._region = region
        self._rest = rest
        self._beside = beside
        self._model = Ec2Model()

    def answer(self, operation: str, call: Call) -> Answer:
        if call.region != self._region:
            return self._rest.answer(call)
        asked = parse_request(parse_form(call.body))
        self._model.check_filters(operation, ROWS[operation], asked)
        document = self._document()
        if operation in _ABOUT_ONE_OBJECT:
            return self._about_one_object(operation, call, asked, document)
        if not self._beside():
            return self._from_document(operation, asked, document)
        named = [name for names in asked.ids.values() for name in names]
        ours = ids_in(document)
        if named and ours.isdisjoint(named):
            return self._rest.answer(call)
        if operation == "DescribeInstances":
            document = with_profiles(self._rest, call, document)
        found = self._from_document(operation, asked, document)
        if operation in _CHANGEABLE:
            every = replace(call, body=f"Action={operation}&Version=2016-11-15".encode())
            found = _with_changes(found, self._rest.answer(every), *_CHANGEABLE[operation])
        if named:
            return found
        return _merged(found, self._rest.answer(call), ours)

    def associate_profile(self, call: Call) -> Answer:
        form = parse_form(call.body)
        if call.region != self._region or form.get("InstanceId") not in ids_in(self._document()):
            return self._rest.answer(call)
        return self._model.answer("AssociateIamInstanceProfile", associate(self._rest, call, form))

    def _from_document(self, operation: str, asked: DescribeRequest, document: Document) -> Answer:
        return self._model.answer(operation, EC2[operation](document, asked))

    def _about_one_object(self, operation: str, call: Call, asked: DescribeRequest, document: Document) -> Answer:
        """Answer an operation about a single object, from the document or from moto."""
        try:
            return self._from_document(operation, asked, document)
        except AwsError:
            if not self._beside():
                raise
            return self._rest.answer(call)


class _DirectConnect:
    def __init__(self, document: Callable[[], Document], region: str) -> None:
        self._document = document
        self._region = region
        self._model = JsonModel("directconnect", "2012-10-25", "DirectConnectClientException")

    def answer(self, operation: str, call: Call) -> Answer:
        given = self._model.request(operation, call.body)
        asked = DescribeRequest(parameters={name: value for name, value in given.items() if isinstance(value, str)})
        document = self._document() if call.region == self._region else _NOTHING
        return self._model.answer(operation, DIRECT_CONNECT[operation](document, asked))


_ABOUT_ONE_OBJECT = frozenset(
    {"SearchTransitGatewayRoutes", "GetTransitGatewayRouteTablePropagations", "GetManagedPrefixListEntries"}
)
_NOTHING: Document = {str(kind): {} if kind in READ_ONE_BY_ONE else [] for kind in NetworkKind}


def ids_in(document: Document) -> set[str]:
    """The ids of all objects in the document."""
    rows = [row for kind, section in document.items() if kind not in READ_ONE_BY_ONE for row in section]
    own = {next(iter(row.values())) for row in rows}
    return {name for name in own if isinstance(name, str)} | set(document[NetworkKind.TRANSIT_ROUTES])


def _merged(ours: Answer, others: Answer, own: set[str]) -> Answer:
    """The answer from the document plus the rows of moto's answer that have no id of the document."""
    if others.status != 200:
        return ours
    document = ElementTree.fromstring(ours.body)  # noqa: S314 - the lab wrote it
    other = ElementTree.fromstring(others.body)  # noqa: S314 - the lab wrote it
    rows = _rows(document)
    for row in _rows(other):
        if own.isdisjoint(text for element in row.iter() if _is_id(element.tag) and (text := element.text)):
            rows.append(row)
    return _with_body(ours, document)


def _with_changes(
    ours: Answer, others: Answer, key: str, change: Callable[[ElementTree.Element, ElementTree.Element], None]
) -> Answer:
    """The rows of the document, each with what users changed in its copy in moto; `key` is the element of the id."""
    document = ElementTree.fromstring(ours.body)  # noqa: S314 - the lab wrote it
    other = ElementTree.fromstring(others.body)  # noqa: S314 - the lab wrote it
    copies = {row.findtext(key): row for row in _rows(other)}
    for row in _rows(document):
        if (copy := copies.get(row.findtext(key))) is not None:
            change(row, copy)
    return _with_body(ours, document)


def _change_group(row: ElementTree.Element, copy: ElementTree.Element) -> None:
    """Add the inbound rules for address ranges and other groups, and remove revoked rules for its own members."""
    members = f"{{*}}groups/*[{{*}}groupId='{row.findtext('{*}groupId')}']"
    for direction in ("{*}ipPermissions", "{*}ipPermissionsEgress"):
        if copy.find(f"{direction}/*/{members}") is None:
            for rules in row.findall(direction):
                rules[:] = [rule for rule in rules if rule.find(members) is None]
    (inbound,) = row.findall("{*}ipPermissions")
    for rule in copy.findall("{*}ipPermissions/*"):
        for groups in rule.findall("{*}groups"):
            groups[:] = [group for group in groups if group.findtext("{*}groupId") != row.findtext("{*}groupId")]
        if any(rule.findall(peers) for peers in ("{*}ipRanges/*", "{*}ipv6Ranges/*", "{*}groups/*")):
            inbound.append(rule)


def _change_subnet(row: ElementTree.Element, copy: ElementTree.Element) -> None:
    row.extend(copy.findall("{*}mapPublicIpOnLaunch"))


_CHANGEABLE = {
    "DescribeSecurityGroups": ("{*}groupId", _change_group),
    "DescribeSubnets": ("{*}subnetId", _change_subnet),
}


def _with_body(ours: Answer, document: ElementTree.Element) -> Answer:
    for element in document.iter():
        element.tag = element.tag.rpartition("}")[2]
    document.set("xmlns", NAMESPACE)
    return replace(ours, body=ElementTree.tostring(document, xml_declaration=True, encoding="UTF-8"))


def _rows(answer: ElementTree.Element) -> ElementTree.Element:
    """The element of an EC2 answer that has its rows."""
    return next(element for element in answer if element.tag.rpartition("}")[2] not in ("requestId", "nextToken"))


def _is_id(tag: str) -> bool:
    """Whether an element has the id of a row or of its VPC."""
    return tag.rpartition("}")[2].endswith("Id")
