"""A wait outlasts a short outage of AWS, and ends at a long one or a denial."""

from datetime import timedelta

import pytest
from botocore.exceptions import (
    ClientError,
    ConnectionClosedError,
    EndpointConnectionError,
    ProxyConnectionError,
    UnknownServiceError,
)
from support.changes.meanwhile import connect
from support.changes.scenes import END, Scene, hosts_follow, run
from support.world import FakeClock

from hsmctl.aws.errors import aws_errors
from hsmctl.aws.foreign_answers import not_from_aws
from hsmctl.base.errors import ExitCode, HsmctlError, Unreachable
from hsmctl.base.polling import poll_until
from hsmctl.base.time_limit import TimeLimit, apply_limit
from hsmctl.change.rules.operation import OperationState
from hsmctl.state.bucket_access import BucketFailed

LOST = ConnectionClosedError(endpoint_url="https://aws")


def answer(code, status):
    return ClientError({"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}, "DescribeClusters")


def by_proxy(said):
    error = ProxyConnectionError(proxy_url="http://proxy")
    error.__cause__ = OSError(said)
    return error


def fail(failure):
    with aws_errors("cloudhsm:DescribeClusters"):
        raise failure


def wait(clock, look, limit=timedelta(hours=1)):
    return list(poll_until(look, bool, str, clock=clock, every=10, limit=limit))


def away(clock, failure, seconds):
    end = clock.monotonic() + seconds
    return lambda: clock.monotonic() >= end or fail(failure)


@pytest.mark.parametrize(
    "failure",
    [
        LOST,
        EndpointConnectionError(endpoint_url="https://aws"),
        answer("ThrottlingException", 400),
        answer("CloudHsmServiceException", 400),
        answer("CloudHsmInternalFailureException", 500),
        by_proxy("Tunnel connection failed: 502 Bad Gateway"),
        not_from_aws("cloudhsm:DescribeClusters", 503),
        BucketFailed("s3://team", Unreachable("s3:GetObject").as_outage()),
    ],
)
def test_a_wait_goes_on_and_says_so(failure):
    clock = FakeClock()
    texts = wait(clock, away(clock, failure, 9 * 60))
    assert texts
    assert all(text.startswith("no answer from AWS, trying again") for text in texts)


@pytest.mark.parametrize(
    "failure",
    [
        answer("AccessDeniedException", 400),
        answer("ExpiredTokenException", 400),
        answer("SomethingElseException", 400),
        by_proxy("Tunnel connection failed: 407 Proxy Authentication Required"),
        not_from_aws("cloudhsm:DescribeClusters", 403),
        UnknownServiceError(service_name="a", known_service_names="b"),
        Unreachable("no shell on app1"),
    ],
)
def test_what_does_not_pass_ends_a_wait_at_once(failure):
    clock = FakeClock()
    began = clock.monotonic()
    with pytest.raises(HsmctlError):
        wait(clock, away(clock, failure, 1))
    assert clock.monotonic() == began


@pytest.mark.parametrize(("limit", "timeout", "seconds"), [(3600, None, 600), (90, None, 90), (3600, 45, 43)])
def test_a_long_outage_ends_a_wait_at_the_first_limit(limit, timeout, seconds):
    clock = FakeClock()
    began = clock.monotonic()
    time_limit = TimeLimit(typed=timeout, age=lambda: clock.monotonic() - began)
    with apply_limit(time_limit), pytest.raises(Unreachable, match=r"no answer from AWS for .*closed") as raised:
        wait(clock, away(clock, LOST, 7200), timedelta(seconds=limit))
    assert clock.monotonic() - began == pytest.approx(seconds)
    assert not raised.value.is_outage


def test_each_outage_has_its_own_ten_minutes():
    clock = FakeClock()
    first = away(clock, LOST, 500)
    second = away(clock, LOST, 1000)
    answers = []

    def look():
        if answers:
            return second()
        answers.append(first())
        return False

    assert "False" in wait(clock, look)


class OutageInWait:
    """AWS is away for five seconds from one read on. Only the reads for steps that wait are counted."""

    def __init__(self, world, first_lost):
        self.reads = 0
        self.sent = []
        self._world = world
        self._first_lost = first_lost
        self._read = None
        for name in ("create_hsm", "delete_hsm"):
            setattr(world.plane, name, self._noted(name, getattr(world.plane, name)))
        self._clusters = world.plane.clusters
        world.plane.clusters = self._describe

    def _noted(self, name, send):
        return lambda *values: self.sent.append(name) or send(*values)

    def _describe(self, ids=()):
        operations = connect(self._world).operations.all()
        if self.sent and operations[-1].left and operations[-1].left[0].only_waits:
            self.reads += 1
            if self.reads == self._first_lost:
                self._read = away(self._world.clock, LOST, 5)
        if self._read:
            self._read()
        return self._clusters(ids)


@pytest.mark.parametrize(
    ("line", "request_name"),
    [("hsm add --update-clients", "create_hsm"), (f"cluster scale --to 2 --update-clients {END}", "delete_hsm")],
)
def test_a_change_ends_by_itself_whichever_read_of_its_wait_is_lost(tmp_path, line, request_name):
    for first_lost in range(1, 20):
        with Scene(line, (hosts_follow,)).set_up(tmp_path / str(first_lost)) as world:
            outage = OutageInWait(world, first_lost)
            ran = run(world, line)
            assert ran.code == ExitCode.OK, ran.err
            assert outage.sent == [request_name]
            assert connect(world).operations.all()[-1].state is OperationState.FINISHED
            if outage.reads < first_lost:
                break
            assert "no answer from AWS, trying again" in ran.out + ran.err
    assert 2 < first_lost < 19
