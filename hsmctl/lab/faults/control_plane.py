"""The effects of injected faults on the lab's emulated AWS APIs.

These are throttling, internal errors, delays, a region that is down, denied access, a swapped CSR, and late or
incomplete metrics and logs. Nothing is changed when such a fault is injected; instead, the code here looks up the
active faults for each request. Errors have the codes that AWS uses in each protocol, and services are identified by
their SigV4 signing name.
"""

import json
import time
from collections.abc import Callable, Mapping
from dataclasses import replace

from hsmctl.lab.aws.log_search import LogDistortion
from hsmctl.lab.aws.metric_sampler import Distortion
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse, AwsService
from hsmctl.lab.faults.fault import ActiveFaults, Family

_THROTTLING_CODES: Mapping[str, str] = {"ec2": "RequestLimitExceeded"}
"""EC2's own throttling code (EC2 API reference, error codes). Other services use ThrottlingException or, in XML,
Throttling."""
_DENIED_SERVICES: Mapping[str, str] = {
    "kms-denied": "kms",
    "metrics-denied": "monitoring",
    "trail-denied": "cloudtrail",
    "logs-denied": "logs",
}
"""For each fault that denies access, the signing name of the service."""
_XML_SERVICES = frozenset({"sts", "iam", "monitoring", "s3"})


class AwsFaults:
    """Applies the active faults to each AWS request."""

    def __init__(self, active: ActiveFaults, home_region: str, sleep: Callable[[float], None] = time.sleep) -> None:
        """Use the lab's region `home_region` for `region-down` and `region-denied` if they name none."""
        self._active = active
        self._home_region = home_region
        self._sleep = sleep

    def before(self, service: str, operation: str, region: str) -> None:
        """Delay a request, or refuse it with AwsError, as the active faults require."""
        for fault in self._active.family(Family.CLOUD):
            match fault.name:
                case "cloud-slow":
                    self._sleep(fault.seconds or 0)
                case "cloud-throttled":
                    raise _throttling_error(service, operation)
                case "cloud-failing":
                    raise AwsError("InternalFailure", f"{operation} failed: an internal error has occurred.", 500)
                case name if _DENIED_SERVICES.get(name) == service:
                    raise _access_denied_error(service, f"{operation} because no policy allows it")
                case "region-denied" if region == (fault.region or self._home_region):
                    if service not in ("iam", "sts") and operation != "DescribeRegions":  # as Control Tower exempts
                        raise _access_denied_error(
                            service, f"{operation} with an explicit deny in a service control policy"
                        )
                case "s3-down" if service == "s3":
                    raise AwsError("ServiceUnavailable", "Service is unable to handle request.", 503)
                case "region-down" if region == (fault.region or self._home_region):
                    raise AwsError("ServiceUnavailable", f"The service is unavailable in {region}.", 503)


class TamperedService:
    """Wraps the emulated CloudHSM API to alter its answers: `csr-swapped` and `create-late`."""

    def __init__(self, service: AwsService, active: ActiveFaults, sleep: Callable[[float], None] = time.sleep) -> None:
        self._service = service
        self._active = active
        self._sleep = sleep

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Pass a request on, then swap the CSR in the answer or delay the answer if a fault says so.

        Raises AwsError if the request is refused.
        """
        real_answer = self._service.answer(call)
        body = real_answer.body
        for fault in self._active.of("csr-swapped"):
            # The fault holds the real CSR as "true" and its substitute as "false"; [1:-1] drops JSON's quotes.
            real_csr, false_csr = (json.dumps(fault.detail[name])[1:-1].encode() for name in ("true", "false"))
            body = body.replace(real_csr, false_csr)
        if call.operation in ("CreateCluster", "CreateHsm"):
            self._sleep(sum(fault.seconds or 0 for fault in self._active.of("create-late")))
        return replace(real_answer, body=body)


def _access_denied_error(service: str, action_and_reason: str) -> AwsError:
    code = "AccessDenied" if service in _XML_SERVICES else "AccessDeniedException"
    if service == "ec2":
        code = "UnauthorizedOperation"
    return AwsError(code, f"User is not authorized to perform: {action_and_reason}", 400)


def _throttling_error(service: str, operation: str) -> AwsError:
    if service in _THROTTLING_CODES:
        return AwsError(_THROTTLING_CODES[service], "Request limit exceeded.", 503)
    code = "Throttling" if service in _XML_SERVICES else "ThrottlingException"
    return AwsError(code, f"Rate exceeded for {operation}.", 400)


def metric_distortion(active: ActiveFaults, hsm_id: str | None) -> Distortion:
    """Return what the active faults do to the metrics of an HSM; for None, to those of any HSM."""
    faults = [fault for fault in active.all() if hsm_id is None or fault.hsm in (None, hsm_id)]
    names = {fault.name for fault in faults}
    return Distortion(
        late_seconds=max((fault.seconds or 0.0 for fault in faults if fault.name == "metrics-late"), default=0.0),
        is_skewed="metrics-skewed" in names,
        has_gaps="metrics-gaps" in names,
        is_mute="node-mute" in names,
    )


def log_distortion(active: ActiveFaults, hsm_id: str) -> LogDistortion:
    """Return what the active faults do to the audit log of an HSM."""
    delays = (fault.seconds or 0.0 for fault in active.of("logs-late") if fault.hsm in (None, hsm_id))
    return LogDistortion(
        late_seconds=max(delays, default=0.0),
        busy_since=min((fault.since for fault in active.of("logs-busy")), default=None),
        has_second_layout=bool(active.of("logs-second-layout")),
    )
