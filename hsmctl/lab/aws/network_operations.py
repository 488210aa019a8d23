"""Answers the describe operations of EC2 and Direct Connect in the lab.

The lab's router passes each such request to a handler from `network_describe_handlers`. A handler's type is `Gap`, a
function from request to response, because it fills a gap in moto.

The handlers answer from the network document. moto has copies of some of its objects.

In the lab's region, EC2's answers merge both: they add the objects that users created in moto, but in a VPC of the
document only security groups and subnets. They also show users' changes to a cluster's security group, and to whether
its subnets assign public addresses.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from xml.etree import ElementTree

from hsmctl.lab.aws.describe import DIRECT_CONNECT, EC2, ROWS, DescribeRequest
from hsmctl.lab.aws.ec2_protocol import NAMESPACE, Ec2Model, parse_form, parse_request
from hsmctl.lab.aws.instance_profiles import associate_instance_profile, with_profiles
from hsmctl.lab.aws.json_model import JsonModel
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse, AwsService
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.network.vpc import Document
from hsmctl.net.rules.aws_query import READ_ONE_BY_ONE, NetworkKind


def network_describe_handlers(
    document: Callable[[], Document], region: str, moto: AwsService, *, moto_has_state: Callable[[], bool]
) -> Mapping[tuple[str, str], Gap]:
    """Return the handlers by service and operation.

    Args:
        document: Returns the current network document.
        region: The lab's region.
        moto: Answers for other regions, and has the objects that users created.
        moto_has_state: Returns whether users have changed anything in moto. If not, moto need not be loaded.
    """
    ec2 = _Ec2(document, region, moto, moto_has_state)
    direct_connect = _DirectConnect(document, region)
    return {
        **{("ec2", name): partial(ec2.answer, name) for name in EC2},
        ("ec2", "AssociateIamInstanceProfile"): ec2.associate_profile,
        **{("directconnect", name): partial(direct_connect.answer, name) for name in DIRECT_CONNECT},
    }


class _Ec2:
    """Answers EC2's describe operations from the network document and moto."""

    def __init__(
        self, document: Callable[[], Document], region: str, moto: AwsService, moto_has_state: Callable[[], bool]
    ) -> None:
        self._document = document
        self._region = region
        self._moto = moto
        self._moto_has_state = moto_has_state
        self._model = Ec2Model()

    def answer(self, operation: str, call: AwsRequest) -> AwsResponse:
        """Answer from the document, from moto, or from both, depending on which has the requested objects.

        Another region is left to moto. If users have changed nothing in moto, the document alone answers. A request
        that names ids goes to moto if the document has none of them, and to the document otherwise. A request without
        ids gets the rows of both.

        The document's rows show what users have changed in moto: instance profiles, security group rules, and whether a
        subnet assigns public addresses.
        """
        if operation.startswith("DescribeClientVpn"):  # moto has no Client VPN
            document = self._document() if call.region == self._region else _EMPTY_DOCUMENT
            return self._answer_from_document(operation, parse_request(parse_form(call.body)), document)
        if call.region != self._region:
            return self._moto.answer(call)
        request = parse_request(parse_form(call.body))
        self._model.check_filters(operation, ROWS[operation], request)
        document = self._document()
        if operation in _SINGLE_OBJECT_OPERATIONS:
            return self._answer_for_one_object(operation, call, request, document)
        if not self._moto_has_state():
            return self._answer_from_document(operation, request, document)
        requested_ids = [object_id for ids in request.ids.values() for object_id in ids]
        document_ids = ids_in(document)
        if requested_ids and document_ids.isdisjoint(requested_ids):
            return self._moto.answer(call)
        if operation == "DescribeInstances":
            document = with_profiles(self._moto, call, document)
        document_answer = self._answer_from_document(operation, request, document)
        if operation in _CHANGEABLE:
            unfiltered_call = replace(call, body=f"Action={operation}&Version=2016-11-15".encode())
            document_answer = _apply_user_changes(
                document_answer, self._moto.answer(unfiltered_call), *_CHANGEABLE[operation]
            )
        if requested_ids:
            return document_answer
        return _merge_answers(document_answer, self._moto.answer(call), document_ids, operation)

    def associate_profile(self, call: AwsRequest) -> AwsResponse:
        """Answer AssociateIamInstanceProfile for one of the lab's client hosts; leave other instances to moto."""
        form = parse_form(call.body)
        if call.region != self._region or form.get("InstanceId") not in ids_in(self._document()):
            return self._moto.answer(call)
        return self._model.answer("AssociateIamInstanceProfile", associate_instance_profile(self._moto, call, form))

    def _answer_from_document(self, operation: str, request: DescribeRequest, document: Document) -> AwsResponse:
        return self._model.answer(operation, EC2[operation](document, request))

    def _answer_for_one_object(
        self, operation: str, call: AwsRequest, request: DescribeRequest, document: Document
    ) -> AwsResponse:
        """Answer an operation about a single object, from the document or from moto."""
        try:
            return self._answer_from_document(operation, request, document)
        except AwsError:
            if not self._moto_has_state():
                raise
            return self._moto.answer(call)


class _DirectConnect:
    def __init__(self, document: Callable[[], Document], region: str) -> None:
        self._document = document
        self._region = region
        self._model = JsonModel("directconnect", "2012-10-25", "DirectConnectClientException")

    def answer(self, operation: str, call: AwsRequest) -> AwsResponse:
        members = self._model.request(operation, call.body)
        request = DescribeRequest(parameters={name: value for name, value in members.items() if isinstance(value, str)})
        document = self._document() if call.region == self._region else _EMPTY_DOCUMENT
        return self._model.answer(operation, DIRECT_CONNECT[operation](document, request))


_SINGLE_OBJECT_OPERATIONS = frozenset(
    {"SearchTransitGatewayRoutes", "GetTransitGatewayRouteTablePropagations", "GetManagedPrefixListEntries"}
)
_EMPTY_DOCUMENT: Document = {str(kind): {} if kind in READ_ONE_BY_ONE else [] for kind in NetworkKind}


def ids_in(document: Document) -> set[str]:
    """Return the ids of all objects in the document. A row's id is its first member.

    The sections in `READ_ONE_BY_ONE` are not lists of rows, but map an owner's id to its rows. Of those, only the ids
    of transit gateway route tables are included.
    """
    rows = [row for kind, section in document.items() if kind not in READ_ONE_BY_ONE for row in section]
    first_values = {next(iter(row.values())) for row in rows}
    return {value for value in first_values if isinstance(value, str)} | set(document[NetworkKind.TRANSIT_ROUTES])


def _merge_answers(
    document_answer: AwsResponse, moto_answer: AwsResponse, document_ids: set[str], operation: str
) -> AwsResponse:
    """Return the document's answer plus those rows of moto's answer that mention no id of the document.

    A security group or a subnet that a user has created in one of the document's VPCs is added too.
    """
    if moto_answer.status != 200:
        return document_answer
    document_xml = ElementTree.fromstring(document_answer.body)  # noqa: S314 - the lab wrote it
    moto_xml = ElementTree.fromstring(moto_answer.body)  # noqa: S314 - the lab wrote it
    rows = _rows_element(document_xml)
    for row in _rows_element(moto_xml):
        ids = [text for element in row.iter() if _is_id(element.tag) and (text := element.text)]
        if operation in _CHANGEABLE and row.findtext("{*}groupName") != "default":
            id_element, _ = _CHANGEABLE[operation]
            ids = [row.findtext(id_element, "")]
        if document_ids.isdisjoint(ids):
            rows.append(row)
    return _with_xml_body(document_answer, document_xml)


def _apply_user_changes(
    document_answer: AwsResponse,
    moto_answer: AwsResponse,
    id_element: str,
    update_row: Callable[[ElementTree.Element, ElementTree.Element], None],
) -> AwsResponse:
    """Return the document's answer, with each row updated from its copy in moto, which users may have changed.

    Args:
        id_element: The XML element that holds a row's id.
        update_row: Takes a row and its copy, and updates the row.
    """
    document_xml = ElementTree.fromstring(document_answer.body)  # noqa: S314 - the lab wrote it
    moto_xml = ElementTree.fromstring(moto_answer.body)  # noqa: S314 - the lab wrote it
    copies = {row.findtext(id_element): row for row in _rows_element(moto_xml)}
    for row in _rows_element(document_xml):
        if (copy := copies.get(row.findtext(id_element))) is not None:
            update_row(row, copy)
    return _with_xml_body(document_answer, document_xml)


def _update_group_from_copy(row: ElementTree.Element, copy: ElementTree.Element) -> None:
    """Update a security group's row from its copy in moto.

    Inbound rules for address ranges and other groups are added. The rules that allow the group's own members are
    removed if users have revoked them.
    """
    self_reference_path = f"{{*}}groups/*[{{*}}groupId='{row.findtext('{*}groupId')}']"
    for direction in ("{*}ipPermissions", "{*}ipPermissionsEgress"):
        if copy.find(f"{direction}/*/{self_reference_path}") is None:
            for rules in row.findall(direction):
                rules[:] = [rule for rule in rules if rule.find(self_reference_path) is None]
    (inbound,) = row.findall("{*}ipPermissions")
    for rule in copy.findall("{*}ipPermissions/*"):
        for groups in rule.findall("{*}groups"):
            groups[:] = [group for group in groups if group.findtext("{*}groupId") != row.findtext("{*}groupId")]
        if any(rule.findall(peers) for peers in ("{*}ipRanges/*", "{*}ipv6Ranges/*", "{*}groups/*")):
            inbound.append(rule)


def _update_subnet_from_copy(row: ElementTree.Element, copy: ElementTree.Element) -> None:
    row.extend(copy.findall("{*}mapPublicIpOnLaunch"))


_CHANGEABLE = {
    "DescribeSecurityGroups": ("{*}groupId", _update_group_from_copy),
    "DescribeSubnets": ("{*}subnetId", _update_subnet_from_copy),
}
"""For each operation whose rows users can change in moto, the XML element of the id and the update function."""


def _with_xml_body(answer: AwsResponse, root: ElementTree.Element) -> AwsResponse:
    """Return the answer with this XML as its body, in EC2's default namespace instead of with prefixes."""
    for element in root.iter():
        element.tag = element.tag.rpartition("}")[2]
    root.set("xmlns", NAMESPACE)
    return replace(answer, body=ElementTree.tostring(root, xml_declaration=True, encoding="UTF-8"))


def _rows_element(answer: ElementTree.Element) -> ElementTree.Element:
    """Return the element of an EC2 answer whose children are the rows."""
    return next(element for element in answer if element.tag.rpartition("}")[2] not in ("requestId", "nextToken"))


def _is_id(tag: str) -> bool:
    """Return whether an XML element holds an id, such as that of the row or of its VPC."""
    return tag.rpartition("}")[2].endswith("Id")
