"""AWS's answers about a network, with secrets planted in them."""

from collections.abc import Mapping
from typing import Any
from uuid import uuid4

from botocore.awsrequest import AWSResponse
from botocore.client import BaseClient
from botocore.compat import HTTPHeaders
from support.net.connectivity import Document, scenario

from hsmctl.net.io.aws_operations import OPERATIONS


class Planted:
    """AWS with a scenario's network, and a unique secret in every field that may hold one."""

    def __init__(self, name: str) -> None:
        self.document = scenario(name)
        self.secrets: list[str] = []
        self._kinds = {source.operation: kind for kind, source in OPERATIONS.items()}

    def serve(self, client: BaseClient) -> BaseClient:
        """Answer the client's requests; their content only matters for rows that are stored by id."""
        hooks: Any = client.meta.events
        hooks.register("before-parameter-build.*.*", self._remember)
        hooks.register("before-call.*.*", self._answer)
        return client

    def plant(self) -> str:
        self.secrets.append(f"planted-{uuid4()}")
        return self.secrets[-1]

    def _remember(self, params: Mapping[str, Any], context: dict[str, Any], **_: object) -> None:
        context["asked"] = params

    def _answer(self, model: Any, context: Mapping[str, Any], **_: object) -> tuple[AWSResponse, Document]:
        kind = self._kinds[model.name]
        asked: Mapping[str, Any] = context["asked"]
        here = self.document["snapshot"].get(kind) or []
        if isinstance(here, dict):
            here = here.get(next(value for value in asked.values() if isinstance(value, str)), [])
        planted = [self._planted(row) for row in here if isinstance(row, dict)]
        answer = {OPERATIONS[kind].rows[0]: planted}
        return AWSResponse("", 200, HTTPHeaders(), None), answer

    def _planted(self, row: Document) -> Document:
        row = {**row, "Tags": [{"Key": self.plant(), "Value": self.plant()}], "Description": self.plant()}
        row["VpcId"] = row.get("VpcId", "vpc-h")
        if "VpnConnectionId" in row:
            row |= {"CustomerGatewayConfiguration": self.plant(), "PreSharedKeyArn": self.plant()}
            row["Options"] = {**row["Options"], "TunnelOptions": [{"PreSharedKey": self.plant()} for _ in range(2)]}
        if "virtualInterfaceId" in row:
            row |= {"authKey": self.plant(), "customerRouterConfig": self.plant()}
            row["bgpPeers"] = [{**peer, "authKey": self.plant()} for peer in row["bgpPeers"]]
        return row
