"""Each service in turn times out, fails and denies. A main job finishes, or its step fits the cause."""

import re
from functools import partial

import botocore.handlers
import pytest
from botocore.awsrequest import AWSResponse
from botocore.exceptions import ReadTimeoutError
from support.forked_runs import hsmctl
from support.lab.rehearsal import rehearsal

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

SERVICES = ("sts", "cloudhsm-v2", "ec2", "cloudwatch", "cloudwatch-logs", "cloudtrail", "kms", "service-quotas")
JOBS = (
    "hsm add --update-clients --dry-run",
    "cluster scale --to 2 --update-clients --dry-run",
    "cluster scale --to 0 --allow-outage test --dry-run",
    "sync check",
    "status",
    "net explain",
    "net probe",
    "key list",
)
ERRORS = {"fails": (500, "InternalFailure", "try later"), "denies": (400, "AccessDeniedException", "not authorized")}
ABOUT_IAM = re.compile(r"in IAM|iam policy")


@pytest.fixture(scope="module")
def lab():
    with rehearsal("--hsms 3 --delay 0 --seed-keys 2") as started:
        yield started


def break_service(service, fault):
    def answer(**_):
        if fault == "times out":
            raise ReadTimeoutError(endpoint_url="http://127.0.0.1")
        status, code, message = ERRORS[fault]
        parsed = {"Error": {"Code": code, "Message": message}, "ResponseMetadata": {"HTTPStatusCode": status}}
        return AWSResponse("", status, {}, None), parsed

    botocore.handlers.BUILTIN_HANDLERS.append((f"before-call.{service}", answer))


@pytest.mark.parametrize("fault", ["times out", *ERRORS])
@pytest.mark.parametrize(
    "service", [pytest.param(name, marks=() if name == "kms" else pytest.mark.slow) for name in SERVICES]
)
def test_a_job_finishes_or_its_step_fits_the_cause(lab, service, fault):
    run = partial(hsmctl, codes=range(ExitCode.BUG), prepare=partial(break_service, service, fault))
    stopped_jobs = []
    for job in JOBS:
        ran = run(f"{job} --timeout 60s")
        if ran.code:
            stopped_jobs.append(job)
            if step := re.search(r"next: hsmctl (net explain .*)", ran.text):
                ran = run(step[1])
            assert bool(ABOUT_IAM.search(ran.text)) == (fault == "denies"), f"{job}\n{ran.text}"
    if service == "kms":
        assert stopped_jobs == [JOBS[2], "status"]
