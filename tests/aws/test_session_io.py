"""Tests the connection to AWS with the real boto3, over HTTP to an emulated service."""

import json
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from email.utils import formatdate
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from support.initialization.certificates import root
from support.lab.emulated_aws import ACCOUNT, KEY_ID, REGION, SUBNET_IDS, ZONES, EmulatedAws

from hsmctl.aws.cluster import BackupState, Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.control_plane import ControlPlane
from hsmctl.aws.errors import CloudHsmRefusal, IamDenial, UnknownCredentials, aws_errors
from hsmctl.aws.session import Aws, Caller, StsIdentity
from hsmctl.base.errors import Denied, HsmctlError, TimedOut, Unreachable, UsageError
from hsmctl.base.secret import Secret
from hsmctl.base.time_limit import TimeLimit, apply_limit
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse
from hsmctl.lab.aws.router import Router

NOBODY = "cluster-aaaaaaaaaaa"


@pytest.fixture(autouse=True)
def no_configuration_of_the_developer(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in ("AWS_PROFILE", "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


@pytest.fixture
def emulated(tmp_path: Path) -> Iterator[EmulatedAws]:
    with EmulatedAws(tmp_path) as emulated:
        yield emulated


def connect(url: str, *, region: str | None = REGION, key_id: str | None = KEY_ID, tries: int = 1) -> Aws:
    secret = Secret("secret") if key_id else None
    return Aws(region=region, endpoint_url=url, access_key_id=key_id, secret_access_key=secret, tries=tries)


@pytest.fixture
def plane(emulated: EmulatedAws) -> ControlPlane:
    return connect(emulated.url).plane


@pytest.fixture(scope="module")
def refusing(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[EmulatedAws, ControlPlane]]:
    with EmulatedAws(tmp_path_factory.mktemp("lab")) as emulated:
        yield emulated, connect(emulated.url).plane


class Canned:
    """A service that always gives the same answer."""

    def __init__(self, says: object) -> None:
        self._says = says

    def answer(self, call: AwsRequest) -> AwsResponse:
        if isinstance(self._says, AwsError):
            raise self._says
        return AwsResponse(body=json.dumps(self._says).encode(), content_type="application/x-amz-json-1.1")


class ThreeRegions(EmulatedAws):
    """The AWS of an account that has enabled three regions, one of them without CloudHSM."""

    def make_router(self) -> Router:
        return Router(services={"cloudhsm": self}, gaps={("ec2", "DescribeRegions"): self.describe_regions})

    def describe_regions(self, _: AwsRequest) -> AwsResponse:
        names = "".join(f"<item><regionName>{name}</regionName></item>" for name in ("eu-central-1", "us-east-1", "xx"))
        body = f"<DescribeRegionsResponse><regionInfo>{names}</regionInfo></DescribeRegionsResponse>"
        return AwsResponse(body=body.encode(), content_type="text/xml")


def create(plane: ControlPlane, **tags: str) -> str:
    return plane.create_cluster(hsm_type="hsm2m.medium", subnets=SUBNET_IDS, mode="FIPS", tags=tags).cluster_id


def only(plane: ControlPlane) -> Cluster:
    [cluster] = plane.clusters()
    return cluster


def test_a_cluster_from_creation_to_deletion(emulated: EmulatedAws, plane: ControlPlane) -> None:
    cluster_id = create(plane, Name="demo")
    cluster = only(plane)
    assert (cluster.cluster_id, cluster.region, cluster.state) == (cluster_id, REGION, ClusterState.UNINITIALIZED)
    assert (cluster.hsm_type, cluster.mode, cluster.network_type) == ("hsm2m.medium", "FIPS", "IPV4")
    assert cluster.subnets == dict(zip(ZONES, SUBNET_IDS, strict=True))
    assert (cluster.tags, cluster.backup_retention_days) == ({"Name": "demo"}, 90)
    assert cluster.certificates.csr is None
    assert cluster.created == emulated.now.moment
    assert cluster.created.tzinfo is UTC

    hsm = plane.create_hsm(cluster_id, ZONES[0], "127.16.1.9")
    assert (hsm.state, hsm.address, hsm.zone) == (HsmState.CREATE_IN_PROGRESS, "127.16.1.9", ZONES[0])
    cluster = only(plane)
    assert [seen.hsm_id for seen in cluster.active_hsms] == [hsm.hsm_id]
    certificates = cluster.certificates
    assert None not in (certificates.hsm, certificates.aws_hardware, certificates.manufacturer_hardware)

    authority = root("customer CA", emulated.now.moment)
    signed = authority.sign(certificates.csr or "", emulated.now.moment)
    plane.initialize(cluster_id, signed, authority.pem)
    cluster = only(plane)
    assert (cluster.state, cluster.certificates.cluster) == (ClusterState.INITIALIZED, signed)
    assert cluster.certificates.csr is None
    emulated.cloudhsm.activate(cluster_id)
    [backup] = plane.backups(cluster_id)
    assert (backup.state, backup.cluster_id, backup.created) == (BackupState.READY, cluster_id, emulated.now.moment)

    plane.delete_hsm(cluster_id, hsm.hsm_id)
    plane.delete_cluster(cluster_id)
    assert only(plane).state is ClusterState.DELETED
    assert len(plane.backups()) == 2
    assert plane.backups(NOBODY) == ()


def test_every_page_is_read_and_unknown_ids_are_left_out(plane: ControlPlane) -> None:
    made = [create(plane) for _ in range(27)]
    assert [cluster.cluster_id for cluster in plane.clusters()] == made
    assert [cluster.cluster_id for cluster in plane.clusters([made[3], NOBODY])] == [made[3]]


def test_unknown_states_are_kept_and_times_without_a_zone_are_utc(emulated: EmulatedAws, plane: ControlPlane) -> None:
    hsm = {"HsmId": "hsm-aaaaaaaaaaa", "State": "REBOOT_IN_PROGRESS", "EniIpV6": "fd00::1"}
    emulated.instead = Canned(
        {
            "Clusters": [
                {
                    "ClusterId": NOBODY,
                    "State": "HIBERNATED",
                    "Hsms": [hsm],
                    "Certificates": {"ClusterCsr": ""},
                    "CreateTimestamp": "2026-01-02T03:04:05",
                }
            ]
        }
    )
    cluster = only(plane)
    assert cluster.state == "hibernated"
    assert cluster.certificates.csr is None
    assert cluster.created == datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
    expected = Hsm(hsm_id="hsm-aaaaaaaaaaa", state=HsmState("reboot_in_progress"), address6="fd00::1")
    assert cluster.hsms == (expected,)


@pytest.mark.parametrize(
    ("says", "error", "hint"),
    [
        (("CloudHsmAccessDeniedException", 400), Denied("cloudhsm:CreateHsm denied", "why"), "cloudhsm:CreateHsm"),
        (("AccessDeniedException", 403), Denied("cloudhsm:CreateHsm denied", "why"), "cloudhsm:CreateHsm"),
        (("ExpiredTokenException", 400), Denied("AWS session expired", "why"), "aws sso login"),
        (
            ("UnrecognizedClientException", 400),
            UnknownCredentials("AWS does not recognize these credentials", "why"),
            "aws sso login",
        ),
        (("CloudHsmInvalidRequestException", 400), CloudHsmRefusal("cloudhsm:CreateHsm refused", "why"), "hsmctl"),
        (("CloudHsmResourceNotFoundException", 400), CloudHsmRefusal("cloudhsm:CreateHsm refused", "why"), "hsmctl"),
        (
            ("CloudHsmInternalFailureException", 500),
            Unreachable("cloudhsm:CreateHsm failed", "CloudHsmInternalFailureException after 1 try: why"),
            "try again",
        ),
        (("NotImplementedInLab", 501), UsageError("cloudhsm:CreateHsm", "why"), "AWS"),
        (
            ("ThrottlingException", 400),
            Unreachable("cloudhsm:CreateHsm failed", "ThrottlingException after 5 tries: why"),
            "try again",
        ),
    ],
    ids=lambda value: value[0] if isinstance(value, tuple) else "",
)
def test_aws_errors_are_translated(
    refusing: tuple[EmulatedAws, ControlPlane],
    says: tuple[str, int],
    error: HsmctlError,
    hint: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("hsmctl.aws.session._FIRST_PAUSE", 0.0)
    monkeypatch.setattr("botocore.retries.bucket.TokenBucket.acquire", lambda _: True)  # waits after throttling
    (code, status), (emulated, plane) = says, refusing
    emulated.instead = Canned(AwsError(code, "why.", status))
    with pytest.raises(type(error)) as raised:
        plane.create_hsm(NOBODY, ZONES[0])
    assert str(raised.value) == str(error)
    assert hint in raised.value.hint


def test_reads_are_retried_and_changes_are_sent_once(emulated: EmulatedAws) -> None:
    aws = connect(emulated.url, tries=2)
    plane = aws.plane
    emulated.instead = Canned(AwsError("CloudHsmInternalFailureException", "try later", 500))
    with pytest.raises(Unreachable, match="after 2 tries: try later"):
        plane.clusters()
    assert emulated.answer_calls == 2
    with pytest.raises(Unreachable, match="after 1 try: try later"):
        plane.create_hsm(NOBODY, ZONES[0])
    assert emulated.answer_calls == aws.requests == 3, "every try is counted"


def test_a_silent_service_fails_within_the_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    waits = []

    def set_timeout(connection: socket.socket, seconds: float) -> None:
        waits.append(seconds)
        socket.SocketType.settimeout(connection, seconds)

    monkeypatch.setattr(socket.socket, "settimeout", set_timeout)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        aws = Aws(region=REGION, endpoint_url=url, access_key_id=KEY_ID, secret_access_key=Secret("x"))
        for read in (aws.plane.clusters, aws.plane.backups, aws.identity().caller):
            with apply_limit(TimeLimit(typed=1.0)), pytest.raises(Unreachable, match="timed out"):
                read()
    assert max(waits) <= 1.0
    assert aws.requests <= 3, "there is no time for a second try"


def test_a_silent_endpoint_is_given_up_without_a_time_limit_and_not_asked_again_at_once() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        aws = Aws(
            region=REGION,
            endpoint_url=url,
            access_key_id=KEY_ID,
            secret_access_key=Secret("x"),
            first_answer_seconds=1.0,
        )
        with pytest.raises(TimedOut, match="DescribeClusters: timed out after 1 s of silence") as raised:
            aws.plane.clusters()
        with pytest.raises(TimedOut):
            aws.plane.backups()
    assert aws.requests == 1
    assert "--timeout" not in raised.value.hint, "it would not help"


def test_a_dead_endpoint_is_unreachable() -> None:
    with pytest.raises(Unreachable, match="cloudhsm:DescribeClusters: Could not connect"):
        connect("http://127.0.0.1:1").plane.clusters()


def test_environment_variables_do_not_redirect_lab_requests(
    emulated: EmulatedAws, plane: ControlPlane, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")
    monkeypatch.setenv("AWS_PROFILE", "nowhere")
    monkeypatch.setenv("AWS_USE_FIPS_ENDPOINT", "true")
    monkeypatch.setenv("AWS_USE_DUALSTACK_ENDPOINT", "true")
    monkeypatch.setenv("AWS_ENDPOINT_URL_STS", "http://127.0.0.1:1")
    assert plane.clusters() == ()
    assert connect(emulated.url).identity().caller().account == ACCOUNT


@pytest.mark.parametrize(
    ("make", "error", "why"),
    [
        (lambda url: connect(url, key_id=None), Denied, "no AWS credentials"),
        (lambda url: connect(url, region=None), UsageError, "no AWS region"),
        (lambda url: Aws(profile="nowhere", region=REGION, endpoint_url=url), UsageError, "nowhere"),
        (lambda url: connect(url, key_id="AKIAIOSFODNN7EXAMPLE"), Denied, "does not recognize these credentials"),
        (lambda _: connect("127.0.0.1:80"), UsageError, "not an http or https URL"),
    ],
    ids=["credentials", "region", "profile", "foreign key", "endpoint"],
)
def test_errors_name_the_wrong_setting(
    emulated: EmulatedAws, make: Callable[[str], Aws], error: type[HsmctlError], why: str
) -> None:
    def ask() -> None:
        make(emulated.url).plane.clusters()

    with pytest.raises(error, match=why):
        ask()


@pytest.mark.parametrize(
    ("lines", "error", "why"),
    [
        ("credential_process = /none/program", Denied, "/none/program: No such file"),
        ("credential_process = /bin/echo Welcome", Denied, "credential_process did not print the JSON"),
        ("credential_process = /bin/echo [1]", Denied, "credential_process did not print the JSON"),
        ('credential_process = /bin/echo "x', Denied, "credential_process is not a command: No closing"),
        (
            'credential_process = /bin/echo {"Version":1,"AccessKeyId":"a","SecretAccessKey":"b",'
            '"Expiration":"2020-01-01T00:00:00Z"}'.replace('{"', "'{\"").replace('"}', "\"}'"),
            Denied,
            "still expired",
        ),
        ("credential_process = /bin/false", Denied, "no AWS credentials"),
        ("sso_session = corp\nsso_account_id = 111122223333\nsso_role_name = Ops", Denied, "not logged in"),
        (
            "role_arn = arn:aws:iam::1:role/a\nweb_identity_token_file = /none/token",
            Denied,
            "/none/token: No such file",
        ),
        ("role_arn = arn:aws:iam::1:role/a\nsource_profile = gone", UsageError, '"gone" referenced in'),
        ("role_arn = arn:aws:iam::1:role/a\nsource_profile = circle", UsageError, "Infinite loop"),
        ("role_arn = arn:aws:iam::1:role/a\ncredential_source = Nowhere", UsageError, "Nowhere"),
    ],
    ids=[
        "no program",
        "no JSON",
        "a list",
        "no command",
        "expired",
        "fails",
        "sso",
        "no token",
        "no source",
        "loop",
        "bad source",
    ],
)
def test_a_profile_without_usable_credentials_is_one_error(
    lines: str, error: type[HsmctlError], why: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "config").write_text(
        f"[profile test]\n{lines}\n"
        "[profile circle]\nrole_arn = arn:aws:iam::1:role/b\nsource_profile = test\n"
        "[sso-session corp]\nsso_start_url = https://corp.example.invalid/start\nsso_region = eu-west-1\n"
    )
    with pytest.raises(error, match=why):
        Aws(profile="test", region=REGION, endpoint_url="http://127.0.0.1:1", tries=1).plane.clusters()
    assert caplog.text == ""


def test_the_regions_are_those_of_the_partition_that_the_account_has_enabled(tmp_path: Path) -> None:
    gov = connect("http://127.0.0.1:1", region="us-gov-west-1").regions()
    assert set(gov) == {"us-gov-west-1", "us-gov-east-1"}
    with ThreeRegions(tmp_path) as emulated:
        assert connect(emulated.url).regions() == ["eu-central-1", "us-east-1"]


def test_the_region_is_found_as_by_the_aws_cli(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "config").write_text("[profile test]\nregion = eu-west-3\n")
    assert Aws().plane.region == ""
    assert Aws(profile="test").plane.region == "eu-west-3"
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-west-2")
    assert Aws(profile="test").plane.region == "eu-west-2"
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    assert Aws(profile="test").plane.region == "eu-west-1"
    assert Aws(profile="test", region=REGION).plane.region == REGION


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("InvalidSignatureException", "Signature expired: 20261221T040000Z is now earlier than 20261221T045500Z"),
        (
            "InvalidSignatureException",
            "Signature not yet current: 20261221T060000Z is still later than 20261221T050500Z",
        ),
        ("RequestExpired", "Request has expired."),
    ],
)
def test_a_wrong_clock_is_no_wrong_credential(code: str, message: str) -> None:
    answer = {"Error": {"Code": code, "Message": message}, "ResponseMetadata": {"HTTPStatusCode": 400}}
    with pytest.raises(Denied, match="the clock of this machine is wrong"), aws_errors("cloudhsm:DescribeClusters"):
        raise ClientError(answer, "DescribeClusters")  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("code", "skew", "what"),
    [
        ("RequestExpired", 0, "AWS session expired"),
        ("RequestExpired", 3600, "the clock"),
        ("AuthFailure", 0, "AWS does not recognize"),
        ("AuthFailure", -3600, "the clock"),
    ],
)
def test_the_date_of_an_answer_of_ec2_tells_the_clock_from_the_credentials(code, skew, what) -> None:
    headers = {"date": formatdate(time.time() + skew, usegmt=True)}
    answer = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPHeaders": headers}}
    with pytest.raises(Denied, match=f"^{what}") as caught, aws_errors("ec2:DescribeVpcs"):
        raise ClientError(answer, "DescribeVpcs")
    assert not isinstance(caught.value, IamDenial)


def test_an_endpoint_that_is_no_url_is_a_usage_error(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.delenv("AWS_ENDPOINT_URL", raising=False)
    keys = "aws_access_key_id = a\naws_secret_access_key = b"
    (tmp_path / "config").write_text(f"[profile test]\nendpoint_url = nonsense\n{keys}\n")
    with pytest.raises(UsageError, match="Invalid endpoint: nonsense"):
        Aws(profile="test", region=REGION).client("ec2", REGION)


def test_a_value_that_boto3_refuses_is_a_usage_error(plane: ControlPlane) -> None:
    with pytest.raises(UsageError, match="cloudhsm:CreateCluster: Parameter validation failed"):
        plane.create_cluster(hsm_type="hsm2m.medium", subnets=(), mode="FIPS", tags={})


def test_the_caller_must_belong_to_the_contexts_account(emulated: EmulatedAws) -> None:
    aws = connect(emulated.url)
    us = Caller(account=ACCOUNT, arn=f"arn:aws:iam::{ACCOUNT}:user/lab")
    identities: tuple[StsIdentity, ...] = (aws.identity(), aws.identity(ACCOUNT))
    assert [identity.caller() for identity in identities] == [us, us]
    with pytest.raises(Denied, match="wrong account"):
        aws.identity("999999999999").caller()


def test_boto3_is_imported_only_for_a_request() -> None:
    code = (
        "import sys; from hsmctl.aws.session import Aws\n"
        "aws = Aws(region='eu-central-1'); aws.plane.region; aws.identity()\n"
        "print([name for name in ('boto3', 'botocore') if name in sys.modules])"
    )
    run = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert run.stdout == "[]\n"


@pytest.mark.parametrize(
    ("cause", "is_named"),
    [
        ("with an explicit deny in a service control policy", True),
        ("because no service control policy allows the cloudhsm:DescribeClusters action", True),
        ("because no identity-based policy allows the cloudhsm:DescribeClusters action", False),
    ],
)
def test_a_denial_by_a_service_control_policy_is_called_that(cause, is_named) -> None:
    answer = {"Error": {"Code": "AccessDeniedException", "Message": f"Not authorized {cause}"}, "ResponseMetadata": {}}
    with pytest.raises(IamDenial) as caught, aws_errors("cloudhsm:DescribeClusters"):
        raise ClientError(answer, "DescribeClusters")
    assert ("service control policy" in caught.value.what) is is_named
    assert ("iam policy" not in caught.value.hint) is is_named


@pytest.mark.parametrize("code", ["AccessDenied", "AuthorizationError"])
@pytest.mark.parametrize("policy", ["resource control policy", "VPC endpoint policy", "permissions boundary"])
def test_no_iam_policy_is_advised_against_one_that_overrides_it(code, policy) -> None:
    answer = {
        "Error": {"Code": code, "Message": f"Not authorized because no {policy} allows it"},
        "ResponseMetadata": {},
    }
    with pytest.raises(IamDenial) as caught, aws_errors("sns:Publish"):
        raise ClientError(answer, "Publish")
    assert caught.value.what == f"sns:Publish denied by a {policy}"
    assert "iam policy" not in caught.value.hint


@pytest.mark.parametrize(
    ("endpoint", "service", "expected"),
    [
        (None, "cloudhsmv2", "https://cloudhsmv2-fips.us-east-1.api.aws"),
        ("https://cloudhsm.invalid", "secretsmanager", "https://secretsmanager-fips.us-east-1.amazonaws.com"),
    ],
)
def test_fips_endpoints_are_those_that_aws_lists(endpoint, service, expected, monkeypatch) -> None:
    """Creating a client sends nothing."""
    monkeypatch.setenv("AWS_USE_FIPS_ENDPOINT", "true")
    aws = Aws(region="us-east-1", endpoint_url=endpoint, access_key_id=KEY_ID, secret_access_key=Secret("secret"))
    assert aws.client(service).meta.endpoint_url == expected
