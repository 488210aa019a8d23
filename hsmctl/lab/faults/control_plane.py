"""Faults of AWS services: throttling, internal errors, delays, a region that is down, denied access, a false CSR.

Active faults are checked before each request. Errors have the codes that AWS uses in each protocol.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping
from dataclasses import replace

from hsmctl.lab.aws.log_search import LogDistortion
from hsmctl.lab.aws.metric_sampler import Distortion
from hsmctl.lab.aws.protocol import Answer, AwsError, AwsService, Call
from hsmctl.lab.faults.fault import ActiveFaults, Family

_THROTTLING: Mapping[str, str] = {"ec2": "RequestLimitExceeded"}
"""EC2's code (EC2 API reference, error codes); others use ThrottlingException or, in XML, Throttling."""
_DENIED: Mapping[str, str] = {
    "kms-denied": "kms",
    "metrics-denied": "monitoring",
    "trail-denied": "cloudtrail",
    "logs-denied": "logs",
}
"""The signing name of the service to which a fault denies access."""
_XML_SERVICES = frozenset({"sts", "iam", "monitoring", "s3"})


class AwsFaults:
    """Applies the active faults to each AWS request."""

    def __init__(self, active: ActiveFaults, home: str, sleep: Callable[[float], None] = time.sleep) -> None:
        """Prepare the faults; `home` is the region that is down or denied if a fault names none."""
        self._active = active
        self._home = home
        self._sleep = sleep

    def before(self, service: str, operation: str, region: str) -> None:
        """Check the active faults before a request, and delay it if one says so."""
        for fault in self._active.family(Family.CLOUD):
            match fault.name:
                case "cloud-slow":
                    self._sleep(fault.seconds or 0)
                case "cloud-throttled":
                    raise _throttling_error(service, operation)
                case "cloud-failing":
                    raise AwsError("InternalFailure", f"{operation} failed: an internal error has occurred.", 500)
                case name if _DENIED.get(name) == service:
                    raise _denial(service, f"{operation} because no policy allows it")
                case "region-denied" if region == (fault.region or self._home):
                    if service not in ("iam", "sts") and operation != "DescribeRegions":  # as Control Tower exempts
                        raise _denial(service, f"{operation} with an explicit deny in a service control policy")
                case "s3-down" if service == "s3":
                    raise AwsError("ServiceUnavailable", "Service is unable to handle request.", 503)
                case "region-down" if region == (fault.region or self._home):
                    raise AwsError("ServiceUnavailable", f"The service is unavailable in {region}.", 503)


class TamperedService:
    """CloudHSMv2 whose answers have a false CSR or are late, as if something happened to them on the way."""

    def __init__(self, service: AwsService, active: ActiveFaults, sleep: Callable[[float], None] = time.sleep) -> None:
        self._service = service
        self._active = active
        self._sleep = sleep

    def answer(self, call: Call) -> Answer:
        """Answer a request as the active faults say.

        Raises:
            AwsError: the request is refused.
        """
        given = self._service.answer(call)
        body = given.body
        for fault in self._active.of("csr-swapped"):
            shown, false = (json.dumps(fault.detail[name])[1:-1].encode() for name in ("true", "false"))
            body = body.replace(shown, false)
        if call.operation in ("CreateCluster", "CreateHsm"):
            self._sleep(sum(fault.seconds or 0 for fault in self._active.of("create-late")))
        return replace(given, body=body)


def _denial(service: str, what: str) -> AwsError:
    code = "AccessDenied" if service in _XML_SERVICES else "AccessDeniedException"
    if service == "ec2":
        code = "UnauthorizedOperation"
    return AwsError(code, f"User is not authorized to perform: {what}", 400)


def _throttling_error(service: str, operation: str) -> AwsError:
    if service in _THROTTLING:
        return AwsError(_THROTTLING[service], "Request limit exceeded.", 503)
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
    )


def log_distortion(active: ActiveFaults, hsm_id: str) -> LogDistortion:
    """Return what the active faults do to the audit log of an HSM."""
    delays = (fault.seconds or 0.0 for fault in active.of("logs-late") if fault.hsm in (None, hsm_id))
    return LogDistortion(
        late_seconds=max(delays, default=0.0),
        busy_since=min((fault.since for fault in active.of("logs-busy")), default=None),
        has_second_layout=bool(active.of("logs-second-layout")),
    )
