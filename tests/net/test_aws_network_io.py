"""Requests to EC2 and Direct Connect match the service models, and no secret is kept from an answer."""

import json
import logging
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any
from uuid import uuid4

import pytest
from botocore.awsrequest import AWSResponse
from botocore.client import BaseClient
from botocore.compat import HTTPHeaders
from botocore.model import ListShape, MapShape, Shape, StructureShape
from botocore.stub import Stubber
from botocore.validate import ParamValidator
from support.net.connectivity import Document
from support.net.network_world import REGION, collector
from support.net.planted_network import Planted
from support.world import FakeClock, with_clients

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.session import Aws, ControlPlane
from hsmctl.base.secret import Secret
from hsmctl.net.endpoints import Endpoints
from hsmctl.net.explain import load
from hsmctl.net.io.aws_network import AwsNetwork
from hsmctl.net.io.aws_operations import MAX_VALUES, OPERATIONS, AwsOperation
from hsmctl.net.rules.aws_query import NetworkAnswer, NetworkFailure, NetworkKind, NetworkQuery, SelectBy
from hsmctl.net.rules.interface_roles import InterfaceRole, role_of
from hsmctl.net.rules.json_row import row_of
from hsmctl.net.rules.missing_data import ACTIONS

SECRET_FIELDS = frozenset(
    {
        "CustomerGatewayConfiguration",
        "PreSharedKey",
        "PreSharedKeyArn",
        "CertificateArn",
        "authKey",
        "customerRouterConfig",
        "ckn",
        "secretARN",
        "KeyName",
        "PreCoPassword",
        "Tags",
        "tags",
        "Description",
    }
)
"""Fields that hold a secret, name one, or are free text that may contain one."""


@pytest.fixture
def aws() -> Aws:
    return Aws(
        region=REGION,
        endpoint_url="http://127.0.0.1:9",
        access_key_id="AKIAEXAMPLE",
        secret_access_key=Secret("secret"),
        tries=1,
    )


@pytest.fixture
def clients(aws: Aws) -> Mapping[str, BaseClient]:
    return {service: aws.client(service, REGION) for service in ("ec2", "directconnect")}


@pytest.fixture
def reader(clients: Mapping[str, BaseClient]) -> AwsNetwork:
    return AwsNetwork(with_clients(lambda service, _: clients[service]))


@pytest.fixture
def ec2(clients: Mapping[str, BaseClient]) -> Iterator[Stubber]:
    with Stubber(clients["ec2"]) as stubber:
        yield stubber
        stubber.assert_no_pending_responses()


@pytest.fixture
def directconnect(clients: Mapping[str, BaseClient]) -> Iterator[Stubber]:
    with Stubber(clients["directconnect"]) as stubber:
        yield stubber
        stubber.assert_no_pending_responses()


def query(kind: NetworkKind, chosen: SelectBy = SelectBy.BY_ID, *values: str) -> NetworkQuery:
    return NetworkQuery(kind=kind, region=REGION, select_by=chosen, values=values)


def rows(answer: NetworkAnswer | NetworkFailure) -> list[Any]:
    assert isinstance(answer, NetworkAnswer), answer
    return list(answer.rows)


def members(shape: Shape, seen: frozenset[str] = frozenset()) -> Iterator[tuple[str, Shape]]:
    """Every field at every depth of a shape."""
    if isinstance(shape, ListShape):
        yield from members(shape.member, seen)
    elif isinstance(shape, StructureShape) and shape.name not in seen:
        for name, member in shape.members.items():
            yield name, member
            yield from members(member, seen | {shape.name})


@pytest.mark.parametrize("kind", NetworkKind)
def test_every_call_and_kept_field_exists_in_the_service_model(
    kind: NetworkKind, clients: Mapping[str, BaseClient]
) -> None:
    source = OPERATIONS[kind]
    model = clients[source.service].meta.service_model.operation_model(source.operation)
    assert model.input_shape
    assert model.output_shape
    for ask in source.ask.values():
        for request in ask(["vgw-1", "tgw-1", "10.0.0.1", "2600::1"]):
            report = ParamValidator().validate({**source.fixed, **request}, model.input_shape)
            assert not report.has_errors(), report.generate_report()
    names = {name for name, _ in members(model.output_shape)}
    assert source.kept <= names
    assert set(source.rows) <= names
    assert not source.kept & SECRET_FIELDS
    assert source.action == ACTIONS.get(kind, source.action)


@pytest.mark.parametrize("kind", NetworkKind)
def test_only_the_kept_fields_of_an_answer_are_read(
    kind: NetworkKind, clients: Mapping[str, BaseClient], reader: AwsNetwork
) -> None:
    source = OPERATIONS[kind]
    client = clients[source.service]
    secrets: dict[str, set[str]] = {}
    shape = client.meta.service_model.operation_model(source.operation).output_shape
    assert shape
    answer = filled(shape, secrets)
    answer = {key: value for key, value in answer.items() if "oken" not in key and key != "AdditionalRoutesAvailable"}
    with Stubber(client) as stubber:
        stubber.add_response(operation(source), answer)
        read = json.dumps(rows(reader.read(query(kind, next(iter(source.ask)), "vgw-1"))))
    assert {name for name, values in secrets.items() if any(value in read for value in values)} <= source.kept


def operation(source: AwsOperation) -> str:
    from botocore import xform_name

    name: str = xform_name(source.operation)
    return name


def filled(shape: Shape, secrets: dict[str, set[str]], name: str = "", depth: int = 0) -> Any:
    """A value for everything in the shape, with a unique text in every text field."""
    if isinstance(shape, StructureShape):
        return {key: filled(member, secrets, key, depth + 1) for key, member in shape.members.items() if depth < 9}
    if isinstance(shape, ListShape):
        return [filled(shape.member, secrets, name, depth + 1)]
    if isinstance(shape, MapShape):
        return {}
    plain: dict[str, object] = {"boolean": True, "timestamp": datetime(2026, 1, 1, tzinfo=UTC), "float": 1.0}
    if shape.type_name in ("integer", "long"):
        return 7
    if shape.type_name in plain:
        return plain[shape.type_name]
    secret = f"planted-{uuid4()}"
    secrets.setdefault(name, set()).add(secret)
    return secret


def test_pages_are_read_to_the_end_and_counted(reader: AwsNetwork, ec2: Stubber, directconnect: Stubber) -> None:
    asked = {"Filters": [{"Name": "vpc-id", "Values": ["vpc-1"]}]}
    ec2.add_response("describe_subnets", {"Subnets": [{"SubnetId": "subnet-1"}], "NextToken": "more"}, asked)
    ec2.add_response("describe_subnets", {"Subnets": [{"SubnetId": "subnet-2"}]}, {**asked, "NextToken": "more"})
    found = rows(reader.read(query(NetworkKind.SUBNETS, SelectBy.BY_VPC, "vpc-1")))
    assert [row["SubnetId"] for row in found] == ["subnet-1", "subnet-2"]
    page = {"virtualInterfaces": [{"virtualInterfaceId": "dxvif-1"}], "nextToken": "more"}
    directconnect.add_response("describe_virtual_interfaces", page, {})
    directconnect.add_response("describe_virtual_interfaces", {"virtualInterfaces": []}, {"nextToken": "more"})
    assert len(rows(reader.read(query(NetworkKind.VIRTUAL_INTERFACES, SelectBy.ALL)))) == 1
    assert reader.calls == 4


def test_many_ids_are_split_over_as_few_filters_as_possible(reader: AwsNetwork, ec2: Stubber) -> None:
    ids = [f"eni-{index}" for index in range(MAX_VALUES + 1)]
    for chunk in (ids[:MAX_VALUES], ids[MAX_VALUES:]):
        asked = {
            "Filters": [{"Name": "network-interface-id", "Values": chunk}],
            "MaxResults": 1000,
            "IncludeManagedResources": True,
        }
        ec2.add_response("describe_network_interfaces", {"NetworkInterfaces": []}, asked)
    assert rows(reader.read(query(NetworkKind.INTERFACES, SelectBy.BY_ID, *ids))) == []


def test_a_partition_without_managed_resources_is_asked_again(reader: AwsNetwork, ec2: Stubber) -> None:
    ec2.add_client_error("describe_instances", "UnknownParameter")
    ec2.add_response("describe_instances", {}, {"Filters": [{"Name": "instance-id", "Values": ["i-1"]}]})
    assert rows(reader.read(query(NetworkKind.INSTANCES, SelectBy.BY_ID, "i-1"))) == []


def test_an_exclude_route_of_a_client_vpn_is_read_as_one(reader: AwsNetwork, ec2: Stubber) -> None:
    ec2.add_response("describe_client_vpn_routes", {"Routes": [{"RouteAction": "exclude"}]})
    (kept,) = rows(reader.read(query(NetworkKind.CLIENT_VPN_ROUTES, SelectBy.BY_ID, "cvpn-1")))
    assert kept["RouteAction"] == "exclude"


def test_of_a_services_description_only_the_kind_is_kept(reader: AwsNetwork, ec2: Stubber) -> None:
    described = {"Description": "Amazon EKS secret-project", "RequesterManaged": True}
    ec2.add_response("describe_network_interfaces", {"NetworkInterfaces": [described]})
    (kept,) = rows(reader.read(query(NetworkKind.INTERFACES, SelectBy.BY_ID, "eni-1")))
    assert kept["Description"] == "Amazon EKS "


@pytest.mark.parametrize(
    ("fields", "role"),
    [
        ({"Description": "Network interface for DBProxy secret-project"}, InterfaceRole.SERVICE),
        ({}, InterfaceRole.SERVICE),
        ({"Description": "AWS Lambda VPC ENI-secret-project"}, InterfaceRole.HOST),
        ({"RequesterId": "AROAEXAMPLE:AWSCodeBuild-secret-project"}, InterfaceRole.HOST),
    ],
)
def test_the_role_of_an_interface_outlasts_its_texts(reader: AwsNetwork, ec2: Stubber, fields, role) -> None:
    ec2.add_response("describe_network_interfaces", {"NetworkInterfaces": [fields | {"RequesterManaged": True}]})
    (kept,) = rows(reader.read(query(NetworkKind.INTERFACES, SelectBy.BY_ID, "eni-1")))
    assert "secret" not in str(kept)
    assert role_of(row_of(kept, "an interface")) is role


def test_each_address_family_and_gateway_type_has_its_own_filter(reader: AwsNetwork, ec2: Stubber) -> None:
    for name, value in (("addresses.private-ip-address", "10.0.0.1"), ("ipv6-addresses.ipv6-address", "2600::1")):
        asked = {"Filters": [{"Name": name, "Values": [value]}], "MaxResults": 1000, "IncludeManagedResources": True}
        ec2.add_response("describe_network_interfaces", {"NetworkInterfaces": []}, asked)
    for name, value in (("vpn-gateway-id", "vgw-1"), ("transit-gateway-id", "tgw-1")):
        ec2.add_response(
            "describe_vpn_connections", {"VpnConnections": []}, {"Filters": [{"Name": name, "Values": [value]}]}
        )
    reader.read(query(NetworkKind.INTERFACES, SelectBy.BY_ADDRESS, "10.0.0.1", "2600::1"))
    reader.read(query(NetworkKind.VPNS, SelectBy.BY_GATEWAY, "tgw-1", "vgw-1"))


def test_instances_are_read_from_reservations(reader: AwsNetwork, ec2: Stubber) -> None:
    reservations = [
        {"Instances": [{"InstanceId": "i-1"}, {"InstanceId": "i-2"}]},
        {"Instances": [{"InstanceId": "i-3"}]},
    ]
    ec2.add_response("describe_instances", {"Reservations": reservations})
    found = rows(reader.read(query(NetworkKind.INSTANCES, SelectBy.BY_ID, "i-1")))
    assert [row["InstanceId"] for row in found] == ["i-1", "i-2", "i-3"]


def test_a_denied_call_names_the_action_without_the_encoded_message(reader: AwsNetwork, ec2: Stubber) -> None:
    message = "You are not authorized to perform this operation. Encoded authorization failure message: 4w5x6y7z"
    ec2.add_client_error("describe_vpn_connections", "UnauthorizedOperation", message, 403)
    answer = reader.read(query(NetworkKind.VPNS, SelectBy.BY_GATEWAY, "vgw-1"))
    assert isinstance(answer, NetworkFailure)
    assert (answer.action, answer.denied) == ("ec2:DescribeVpnConnections", True)
    assert answer.why.endswith("not authorized to perform this operation.")


@pytest.mark.parametrize("code", ["RequestLimitExceeded", "InternalError", "InvalidRouteTableId.Malformed"])
def test_other_failures_are_not_denials(reader: AwsNetwork, ec2: Stubber, code: str) -> None:
    ec2.add_client_error("describe_vpcs", code, "not now", 503)
    answer = reader.read(query(NetworkKind.VPCS, SelectBy.BY_ID, "vpc-1"))
    assert isinstance(answer, NetworkFailure)
    assert not answer.denied
    assert code in answer.why


@pytest.mark.parametrize(
    ("kind", "code", "outcome"),
    [
        (NetworkKind.CLIENT_VPNS, "InvalidAction", NetworkAnswer),
        (NetworkKind.CLIENT_VPNS, "UnsupportedOperation", NetworkAnswer),
        (NetworkKind.CLIENT_VPNS, "RequestLimitExceeded", NetworkFailure),
        (NetworkKind.SUBNETS, "InvalidAction", NetworkFailure),
    ],
)
def test_a_region_without_client_vpn_has_no_endpoints(reader, ec2, kind, code, outcome) -> None:
    ec2.add_client_error(operation(OPERATIONS[kind]), code, "not here", 400)
    assert isinstance(reader.read(query(kind, SelectBy.BY_VPC, "vpc-1")), outcome)


def test_an_incomplete_answer_is_unreadable(reader: AwsNetwork, ec2: Stubber) -> None:
    wanted = query(NetworkKind.TRANSIT_ROUTES, SelectBy.BY_ID, "tgw-rtb-1")
    more: Document = {"Routes": [{"DestinationCidrBlock": "10.0.0.0/8"}], "AdditionalRoutesAvailable": True}
    ec2.add_response("search_transit_gateway_routes", more)
    for token in ("again", "again"):
        ec2.add_response("search_transit_gateway_routes", {**more, "NextToken": token})
    for _ in range(2):
        answer = reader.read(wanted)
        assert isinstance(answer, NetworkFailure)
        assert "only part of the answer" in answer.why


def test_an_operation_unknown_to_botocore_is_unreadable() -> None:
    class Old:
        """A client of a botocore before 1.44."""

    old: Any = Old()
    answer = AwsNetwork(with_clients(lambda *_: old)).read(query(NetworkKind.VIRTUAL_INTERFACE_ROUTES))
    assert answer == NetworkAnswer(rows=(), fetched_at=FakeClock().now())
    answer = AwsNetwork(with_clients(lambda *_: old)).read(
        query(NetworkKind.VIRTUAL_INTERFACE_ROUTES, SelectBy.BY_ID, "dxvif-1")
    )
    assert isinstance(answer, NetworkFailure)
    assert answer.action == "directconnect:ListVirtualInterfaceRoutes"


def test_an_answer_that_cannot_be_parsed_is_never_quoted(aws: Aws, caplog: pytest.LogCaptureFixture) -> None:
    secret = f"planted-{uuid4()}"
    body = f"<DescribeVpnConnectionsResponse><preSharedKey>{secret}</preSharedKey>".encode()

    class Raw:
        def stream(self) -> Iterator[bytes]:
            yield body

    def cut_short(request: Any, **_: object) -> AWSResponse:
        return AWSResponse(request.url, 200, HTTPHeaders(), Raw())

    client = aws.client("ec2", REGION)
    hooks: Any = client.meta.events
    hooks.register("before-send.ec2.DescribeVpnConnections", cut_short)
    caplog.set_level(logging.INFO)
    answer = AwsNetwork(with_clients(lambda *_: client)).read(query(NetworkKind.VPNS, SelectBy.BY_GATEWAY, "vgw-1"))
    assert isinstance(answer, NetworkFailure)
    assert not answer.denied
    assert secret not in repr(answer) + caplog.text


def cluster(aws: Aws, planted: Planted) -> Cluster:
    """The scenario's cluster as the adapter reads it from an answer with a PRECO password."""
    client: Any = aws.client("cloudhsmv2", REGION)
    ours: Document = {"ClusterId": "cluster-a2b3c4d5e6f", "VpcId": "vpc-h", "SecurityGroup": "sg-hsm"}
    planted.secrets.append(uuid4().hex)
    ours |= {"Hsms": planted.document["hsms"], "PreCoPassword": planted.secrets[-1]}
    with Stubber(client) as stubber:
        stubber.add_response("describe_clusters", {"Clusters": [ours]})
        [known] = ControlPlane(lambda: REGION, lambda: client, lambda: client).clusters()
    return known


@pytest.mark.parametrize("name", ["vpn", "vpn-without-tunnels", "direct-connect", "transit-dx"])
def test_planted_secrets_never_appear(name: str, aws: Aws, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    planted = Planted(name)
    found_clients = {service: planted.serve(aws.client(service, REGION)) for service in ("ec2", "directconnect")}
    clock = FakeClock()
    reader = AwsNetwork(with_clients(lambda service, _: found_clients[service], clock=clock))
    known = cluster(aws, planted)
    found = collector(reader, clock).collect(Endpoints(cluster=known, clients=load(planted.document).clients))
    assert len(planted.secrets) > 20
    said = json.dumps(found.document) + repr(found) + caplog.text
    assert [secret for secret in planted.secrets if secret in said] == []
    assert not any(field in said for field in ("PreSharedKey", "authKey", "PreCoPassword", "GatewayConfiguration"))
