"""The zones that have CloudHSM, as EC2 lists them and CreateHsm meets them."""

from __future__ import annotations

import json

from hsmctl.lab.aws.cloudhsm_request import invalid
from hsmctl.lab.aws.ec2_protocol import Ec2Model, parse_form
from hsmctl.lab.aws.protocol import Answer, AwsService, Call
from hsmctl.lab.faults.fault import ActiveFaults

_LETTERS = "abcdef"


class ZonedService:
    """Offers CloudHSMv2 in every zone, unless the fault `zone-unsupported` takes it out of the second."""

    def __init__(self, service: AwsService, active: ActiveFaults, rest: AwsService) -> None:
        self._service = service
        self._active = active
        self._rest = rest
        self._model = Ec2Model()

    def answer(self, call: Call) -> Answer:
        """Answer a request to CloudHSM. AWS's own code and text for such a zone are UNCONFIRMED.

        Raises:
            AwsError: the request is refused.
        """
        zone = self._unsupported_zone(call)
        if zone and call.operation == "CreateHsm" and json.dumps(zone).encode() in call.body:
            raise invalid(f"CloudHSM is not available in {zone}.")
        return self._service.answer(call)

    def describe_endpoint_services(self, call: Call) -> Answer:
        """Answer EC2's DescribeVpcEndpointServices for CloudHSM, and leave other services to moto."""
        name = f"com.amazonaws.{call.region}.cloudhsmv2"
        if name not in parse_form(call.body).values():
            return self._rest.answer(call)
        zones = sorted({call.region + letter for letter in _LETTERS} - {self._unsupported_zone(call)})
        details = [{"ServiceName": name, "AvailabilityZones": zones}]
        return self._model.answer(call.operation, {"ServiceNames": [name], "ServiceDetails": details})

    def _unsupported_zone(self, call: Call) -> str:
        return call.region + _LETTERS[1] if self._active.of("zone-unsupported") else ""
