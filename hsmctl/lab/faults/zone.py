"""The lab's injectable fault `zone-unsupported`: CloudHSM is not offered in the region's second Availability Zone.

`ZonedService` wraps the emulated CloudHSM API to refuse CreateHsm there. It also answers EC2's
DescribeVpcEndpointServices, which lists the zones that have CloudHSM.
"""

import json

from hsmctl.lab.aws.cloudhsm_request import invalid
from hsmctl.lab.aws.ec2_protocol import Ec2Model, parse_form
from hsmctl.lab.aws.protocol import AwsRequest, AwsResponse, AwsService
from hsmctl.lab.faults.fault import ActiveFaults

_ZONE_LETTERS = "abcdef"


class ZonedService:
    """Offers CloudHSM in every zone, except in the second while `zone-unsupported` is active."""

    def __init__(self, service: AwsService, active: ActiveFaults, moto: AwsService) -> None:
        """Wrap `service`, the emulated CloudHSM API.

        Args:
            active: The faults that are injected now.
            moto: The library that emulates the rest of EC2.
        """
        self._service = service
        self._active = active
        self._moto = moto
        self._model = Ec2Model()

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Pass a request on to CloudHSM, unless it creates an HSM in the unsupported zone.

        Raises AwsError if the request is refused. AWS's own code and text for such a zone are UNCONFIRMED.
        """
        zone = self._unsupported_zone(call)
        if zone and call.operation == "CreateHsm" and json.dumps(zone).encode() in call.body:
            raise invalid(f"CloudHSM is not available in {zone}.")
        return self._service.answer(call)

    def describe_endpoint_services(self, call: AwsRequest) -> AwsResponse:
        """Answer EC2's DescribeVpcEndpointServices for CloudHSM, and leave other services to moto."""
        name = f"com.amazonaws.{call.region}.cloudhsmv2"
        if name not in parse_form(call.body).values():
            return self._moto.answer(call)
        zones = sorted({call.region + letter for letter in _ZONE_LETTERS} - {self._unsupported_zone(call)})
        details = [{"ServiceName": name, "AvailabilityZones": zones}]
        return self._model.answer(call.operation, {"ServiceNames": [name], "ServiceDetails": details})

    def _unsupported_zone(self, call: AwsRequest) -> str:
        """Return the zone without CloudHSM in the request's region; empty if the fault is not active."""
        return call.region + _ZONE_LETTERS[1] if self._active.of("zone-unsupported") else ""
