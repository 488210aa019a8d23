"""Assemble the emulated AWS: the lab's own CloudHSM, single operations of its own, and moto for everything else."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import MappingProxyType

from hsmctl.lab.aws.cloudhsm import CloudHsm
from hsmctl.lab.aws.cloudhsm_request import LabVpc
from hsmctl.lab.aws.cloudtrail import EventHistory
from hsmctl.lab.aws.cloudwatch import AuditMirror, MetricMirror
from hsmctl.lab.aws.ec2_mirror import NetworkMirror
from hsmctl.lab.aws.metric_sampler import MetricSampler
from hsmctl.lab.aws.moto_journal import MotoJournal
from hsmctl.lab.aws.moto_overrides import caller_arn, gaps
from hsmctl.lab.aws.moto_service import MotoService
from hsmctl.lab.aws.protocol import AwsService
from hsmctl.lab.aws.router import Before, Gap, Router, accept_all
from hsmctl.lab.aws.state_bucket import create_state_bucket
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.audit_log import AuditTrail

_QUIET_SECONDS = 3.0
"""Seconds without a request after which moto is imported in advance."""
_PATIENCE_SECONDS = 30.0
"""How long to wait for such a pause; a client that polls would never leave one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabData:
    """The parts of the lab whose data moto's services show."""

    vpc: LabVpc
    cloudhsm: CloudHsm
    sampler: MetricSampler
    audit: AuditTrail
    client_groups: tuple[str, ...] = ()
    """The ids of the client hosts' security groups."""


def create_moto(folder: LabFolder, access_key_id: str, sources: LabData, clock: Callable[[], float]) -> MotoService:
    """The services answered by moto; `clock` gives seconds since the epoch."""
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
    rest: MotoService,
    account_id: str,
    access_key_id: str,
    before: Before = accept_all,
    described: Mapping[tuple[str, str], Gap] = MappingProxyType({}),
    trail: EventHistory | None = None,
) -> Router:
    """The router for all requests; `described` are further operations that the lab answers itself."""
    handled = {**gaps(account_id, access_key_id, rest), **described}
    if trail is None:
        return Router(services={"cloudhsm": cloudhsm}, gaps=handled, rest=rest, before=before)
    handled["cloudtrail", "LookupEvents"] = trail.lookup
    return Router(services={"cloudhsm": cloudhsm}, gaps=handled, rest=rest, before=before, after=trail.add)


def create_event_history(
    folder: LabFolder, account_id: str, access_key_id: str, rest: MotoService, clock: Callable[[], float]
) -> EventHistory:
    """The lab's CloudTrail event history."""
    who = partial(caller_arn, account_id, access_key_id, rest)
    return EventHistory(folder.aws / "cloudtrail.jsonl", account_id, who, clock)


def import_moto_when_idle(rest: MotoService, last_call: Callable[[], float], stopping: threading.Event) -> None:
    """Import moto in a separate thread after a pause without requests; `last_call` gives monotonic time.

    It takes seconds and may never be needed, so it also waits for a free processor.
    """

    def run() -> None:
        began = time.monotonic()
        while not stopping.wait(_QUIET_SECONDS):
            now = time.monotonic()
            if (now - last_call() >= _QUIET_SECONDS or now - began >= _PATIENCE_SECONDS) and _has_free_processor():
                rest.warm_up()
                return

    threading.Thread(target=run, name="warm-up", daemon=True).start()


def _has_free_processor() -> bool:
    """Whether each thread that wants to run has a processor, including this one, at several moments in a row."""
    for _ in range(5):
        time.sleep(0.02)
        runnable = Path("/proc/loadavg").read_text().split()[3].partition("/")[0]
        if int(runnable) > (os.cpu_count() or 1):
            return False
    return True
