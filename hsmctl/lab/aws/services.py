"""Factory functions with which the lab's daemon assembles the emulated AWS.

A router combines the lab's own CloudHSM service, its handlers for single operations, and the library moto for
everything else. moto is given the lab's network, metrics and audit logs before each request that needs them.
"""

import os
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import MappingProxyType

from hsmctl.lab.aws.cloudhsm import CloudHsmService
from hsmctl.lab.aws.cloudhsm_request import LabVpc
from hsmctl.lab.aws.cloudtrail import EventHistory
from hsmctl.lab.aws.cloudwatch import AuditMirror, MetricMirror
from hsmctl.lab.aws.ec2_mirror import NetworkMirror
from hsmctl.lab.aws.metric_sampler import MetricSampler
from hsmctl.lab.aws.moto_journal import MotoJournal
from hsmctl.lab.aws.moto_overrides import caller_arn, moto_override_handlers
from hsmctl.lab.aws.moto_service import MotoService
from hsmctl.lab.aws.protocol import AwsService
from hsmctl.lab.aws.router import Before, Gap, Router, accept_all
from hsmctl.lab.aws.state_bucket import create_state_bucket
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.audit_log import AuditTrail

_QUIET_SECONDS = 3.0
"""Seconds without a request after which moto is imported in advance."""
_MAX_WAIT_FOR_QUIET_SECONDS = 30.0
"""How long to wait at most for a pause in the requests; a client that polls would never leave one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabData:
    """The parts of the lab whose data is copied into moto's EC2, CloudWatch and CloudWatch Logs."""

    vpc: LabVpc
    cloudhsm: CloudHsmService
    sampler: MetricSampler
    audit: AuditTrail
    client_groups: tuple[str, ...] = ()
    """The ids of the client hosts' security groups."""


def create_moto(folder: LabFolder, access_key_id: str, sources: LabData, clock: Callable[[], float]) -> MotoService:
    """Create the service that answers with moto. `clock` returns seconds since the epoch.

    The mapping holds, by a service's signing name, the function that copies the lab's data into moto before a request
    to that service. The journal stores the requests that changed moto, so that they can be replayed after a restart.
    """
    vpc = sources.vpc
    clusters = sources.cloudhsm.clusters
    return MotoService(
        vpc.account_id,
        access_key_id,
        MotoJournal(folder.aws / "moto.jsonl"),
        {
            "ec2": NetworkMirror(vpc, clusters, sources.client_groups),
            "s3": partial(create_state_bucket, vpc),
            "logs": AuditMirror(vpc, sources.audit),
            "monitoring": MetricMirror(vpc, sources.sampler, clock),
        },
    )


def create_router(
    cloudhsm: AwsService,
    moto: MotoService,
    account_id: str,
    access_key_id: str,
    before: Before = accept_all,
    extra_handlers: Mapping[tuple[str, str], Gap] = MappingProxyType({}),
    trail: EventHistory | None = None,
) -> Router:
    """Create the router for all AWS requests.

    It passes a request to the first that applies: `services`, which the lab emulates as a whole; `gaps`, the handlers
    for single operations that moto lacks or answers wrongly; and `rest`, which is moto.

    Args:
        before: Is called before each request, to apply the injected faults.
        extra_handlers: Further operations that the lab answers itself, by signing name and operation.
        trail: The CloudTrail event history that records each request; None records nothing.
    """
    handlers = {**moto_override_handlers(account_id, access_key_id, moto), **extra_handlers}
    if trail is None:
        return Router(services={"cloudhsm": cloudhsm}, gaps=handlers, rest=moto, before=before)
    handlers["cloudtrail", "LookupEvents"] = trail.lookup
    return Router(services={"cloudhsm": cloudhsm}, gaps=handlers, rest=moto, before=before, after=trail.add)


def create_event_history(
    folder: LabFolder, account_id: str, access_key_id: str, moto: MotoService, clock: Callable[[], float]
) -> EventHistory:
    """Create the lab's CloudTrail event history."""
    caller_arn_of = partial(caller_arn, account_id, access_key_id, moto)
    return EventHistory(folder.aws / "cloudtrail.jsonl", account_id, caller_arn_of, clock)


def import_moto_when_idle(moto: MotoService, last_call: Callable[[], float], stopping: threading.Event) -> None:
    """Import moto in a background thread, once no request has arrived for a while.

    The import takes seconds and may never be needed, so it also waits for a free processor.

    Args:
        last_call: Returns the time of the last request, on the monotonic clock.
    """

    def run() -> None:
        began = time.monotonic()
        while not stopping.wait(_QUIET_SECONDS):
            now = time.monotonic()
            if (
                now - last_call() >= _QUIET_SECONDS or now - began >= _MAX_WAIT_FOR_QUIET_SECONDS
            ) and _has_free_processor():
                moto.warm_up()
                return

    threading.Thread(target=run, name="warm-up", daemon=True).start()


def _has_free_processor() -> bool:
    """Return whether the machine has no more runnable threads than processors, in five samples in a row."""
    for _ in range(5):
        time.sleep(0.02)
        runnable = Path("/proc/loadavg").read_text().split()[3].partition("/")[0]
        if int(runnable) > (os.cpu_count() or 1):
            return False
    return True
