"""Tests signing in with MFA, role chains, SSO, programs and proxies, against stand-ins on this machine."""

import json
import os
import pty
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from hashlib import sha1
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from botocore.session import Session
from support.aws.sign_in_stand_ins import ACCOUNT, DEVICE, PROXIED_HOST, self_signed, sign_in_server

from hsmctl.aws.errors import aws_errors
from hsmctl.aws.mfa_codes import MFA_CODES
from hsmctl.aws.role_cache import RoleCache
from hsmctl.aws.session import Aws
from hsmctl.aws.sign_in import SignIn
from hsmctl.base.alarm import alarm_paused
from hsmctl.base.errors import Denied, HsmctlError, Unreachable, UsageError
from hsmctl.base.secret import Secret
from hsmctl.base.time_limit import TimeLimit, apply_limit, seconds_left

REGION = "eu-central-1"
ROLE = f"role_arn = arn:aws:iam::{ACCOUNT}:role"
PROFILES = f"""
[profile mfa]
{ROLE}/ops
source_profile = user
mfa_serial = {DEVICE}
[profile chained]
{ROLE}/hsm
source_profile = mfa
[profile forbidden]
{ROLE}/forbidden
source_profile = user
[profile sso]
sso_session = corp
sso_account_id = {ACCOUNT}
sso_role_name = Ops
[profile from-sso]
{ROLE}/hsm
source_profile = sso
[sso-session corp]
sso_start_url = https://corp.example.invalid/start
sso_region = {REGION}
[profile program]
credential_process = /bin/echo '{{"Version": 1, "AccessKeyId": "PROGRAM", "SecretAccessKey": "s"}}'
"""


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    for name in list(os.environ):
        if name.startswith(("AWS_", "XDG_")) or name.upper().endswith(("_PROXY", "_CA_BUNDLE")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text(PROFILES)
    save_key(tmp_path, "USER")
    yield tmp_path
    MFA_CODES.ask_again()


@pytest.fixture
def server():
    with sign_in_server() as server:
        yield server


def save_key(home, key):
    (home / ".aws/credentials").write_text(f"[user]\naws_access_key_id = {key}\naws_secret_access_key = s\n")


class Typist:
    def __init__(self, *codes):
        self.codes = list(codes)
        self.prompts = []

    def __call__(self, prompt):
        self.prompts.append(prompt)
        return Secret(self.codes.pop(0))


def connect(server, profile, typist=None, **options):
    return Aws(profile=profile, region=REGION, endpoint_url=server.url, tries=1, ask=typist or Typist(), **options)


def failure(aws) -> HsmctlError:
    with pytest.raises(HsmctlError) as raised:
        aws.plane.clusters()
    return raised.value


def run(program, *arguments, typed=""):
    """Run a program of this environment without a terminal."""
    command = [Path(sys.executable).with_name(program), *arguments]
    return subprocess.run(command, input=typed, capture_output=True, text=True, start_new_session=True, check=False)


def write_context(home, server):
    (home / ".config/hsmctl").mkdir(parents=True)
    settings = f'profile = "mfa"\nregion = "{REGION}"\nemulator = true\nendpoint_url = "{server.url}"\n'
    (home / ".config/hsmctl/config.toml").write_text(f'default_context = "prod"\n[context.prod]\n{settings}')


def test_one_code_serves_all_threads_sessions_and_roles_of_a_chain(server, home):
    typist = Typist("123 456")
    sessions = [connect(server, "chained", typist) for _ in range(3)]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda aws: aws.plane.clusters(), sessions * 2))
    assert typist.prompts == [f"MFA code of {DEVICE}"]
    assert server.assumed == [("USER", "ops"), ("ops", "hsm")]
    assert set(server.keys) == {"hsm"}
    assert [file.stat().st_mode & 0o777 for file in (home / ".aws/cli/cache").iterdir()] == [0o600, 0o600]


def sign_in_without_prompter(profile):
    session = Session(profile=profile)
    del session.get_component("credential_provider").get_provider("assume-role")._prompter
    return SignIn(lambda: session, Typist(), RoleCache())


def test_mfa_is_refused_if_botocore_no_longer_takes_our_prompt(server, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", server.url)
    with pytest.raises(UsageError, match="does not support the MFA prompt of botocore"):
        sign_in_without_prompter("chained").get_frozen_credentials()


def test_a_profile_without_mfa_needs_no_prompt_of_botocore():
    assert sign_in_without_prompter("user").get_frozen_credentials().access_key == "USER"


def test_hsmctl_and_the_aws_cli_use_each_others_login(server, home, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", server.url)
    identity = ("--profile", "mfa", "--region", REGION, "sts", "get-caller-identity")
    connect(server, "mfa", Typist("123456")).plane.clusters()
    assert ACCOUNT in run("aws", *identity).stdout
    assert len(server.assumed) == 1

    next((home / ".aws/cli/cache").iterdir()).unlink()
    server.codes.add("654321")
    assert ACCOUNT in run("aws", *identity, typed="654321\n").stdout
    assert connect(server, "mfa").plane.clusters() == ()
    assert connect(server, "mfa", role_folder=home / "rehearsed").plane.clusters() == ()
    assert len(server.assumed) == 2


def test_an_emulator_context_asks_once_at_its_own_endpoint_and_leaves_the_shared_cache_alone(server, home):
    write_context(home, server)
    without_code = run("hsmctl", "cluster", "list")
    assert without_code.returncode == 4
    assert "needs an MFA code" in without_code.stderr
    assert run("hsmctl", "cluster", "list", typed="123456\n").returncode == 0
    assert run("hsmctl", "cluster", "list").returncode == 0
    assert server.assumed == [("USER", "ops")]
    assert not (home / ".aws/cli").exists()


def test_an_emulator_without_an_endpoint_assumes_no_role_on_aws():
    aws = Aws(profile="chained", region=REGION, emulator=True, ask=Typist("123456"))
    with pytest.raises(UsageError, match="not localhost"):
        aws._credential_session().create_client("sts")


def test_the_time_to_type_a_code_does_not_count_for_the_time_limit(server):
    age = 0.0

    def slowly(_):
        nonlocal age
        with alarm_paused():
            age += 120.0
        return Secret("123456")

    with apply_limit(TimeLimit(typed=60.0, age=lambda: age)):
        assert connect(server, "mfa", slowly).plane.clusters() == ()
        assert seconds_left() == 60.0


@pytest.mark.parametrize(("typed", "code", "assumed"), [(b"123456\n", 0, [("USER", "ops")]), (b"\x03", 130, [])])
def test_a_command_that_reads_on_threads_asks_at_the_terminal_first(server, home, typed, code, assumed):
    write_context(home, server)
    assert answer_at_terminal(("status",), typed) == code
    assert server.assumed == assumed


@pytest.mark.parametrize("words", [("doctor",), ("client", "check")])
def test_checks_ask_where_their_time_limit_pauses_and_end_with_ctrl_c(server, home, monkeypatch, words):
    monkeypatch.setenv("TERM", "dumb")  # no thread for the progress line
    write_context(home, server)
    assert answer_at_terminal(words, b"\x03") == 130


def answer_at_terminal(words, typed):
    """The exit code of a command that asks for the code on its only thread."""
    terminal, device = pty.openpty()
    command = ["setsid", "--ctty", "--wait", Path(sys.executable).with_name("hsmctl"), *words]
    with subprocess.Popen(command, stdin=device, stdout=device, stderr=device) as process:
        shown = b""
        while b"MFA code" not in shown:
            shown += os.read(terminal, 1000)
        threads = len(list(Path(f"/proc/{process.pid}/task").iterdir()))
        os.write(terminal, typed)
    os.close(terminal)
    os.close(device)
    assert threads == 1
    return process.returncode


def test_a_long_run_asks_again_when_the_role_expires(server):
    server.life = timedelta(minutes=5)
    server.codes.add("654321")
    typist = Typist("123456", "654321")
    aws = connect(server, "mfa", typist)
    aws.plane.clusters()
    server.life = timedelta(hours=1)
    aws.plane.clusters()
    aws.plane.clusters()
    assert len(typist.prompts) == len(server.assumed) == 2


@pytest.mark.parametrize(("code", "kind", "hint"), [("000000", Denied, "next code"), ("12345", UsageError, "device")])
def test_after_a_wrong_code_no_other_is_asked_for_until_that_is_wanted(server, code, kind, hint):
    typist = Typist(code, "123456")
    aws = connect(server, "mfa", typist)
    errors = [failure(aws), failure(aws), failure(connect(server, "chained", typist))]
    assert all(type(error) is kind and hint in error.hint for error in errors)
    assert len(typist.prompts) == 1
    assert MFA_CODES.ask_again()
    assert aws.plane.clusters() == ()


@pytest.mark.parametrize(
    "content",
    [
        "{",
        "[]",
        '{"Credentials": {"Expiration": "2999-01-01T00:00:00Z"}}',
        '{"Credentials": {"AccessKeyId": 1, "SecretAccessKey": 1, "SessionToken": 1, "Expiration": "2999-01-01 0:0Z"}}',
        '{"Credentials": {"AccessKeyId": "a", "SecretAccessKey": "", "SessionToken": "", "Expiration": "2999-01-01"}}',
    ],
)
def test_a_damaged_cache_is_replaced(server, home, content):
    server.codes.add("654321")
    connect(server, "mfa", Typist("123456")).plane.clusters()
    next((home / ".aws/cli/cache").iterdir()).write_text(content)
    connect(server, "mfa", Typist("654321")).plane.clusters()
    assert server.keys == ["ops", "ops"]


def test_a_cache_that_cannot_be_written_costs_no_second_code(server, home):
    (home / ".aws/cli").write_text("a file")
    connect(server, "mfa", Typist("123456")).plane.clusters()
    assert connect(server, "mfa").plane.clusters() == ()


def test_a_role_that_cannot_be_assumed_is_not_blamed_on_the_request(server):
    error = failure(connect(server, "forbidden"))
    assert (error.what, error.exit_code) == ("sts:AssumeRole denied", 4)
    assert "trust policy" in error.hint


def test_a_program_gives_credentials(server):
    connect(server, "program").plane.clusters()
    assert server.keys == ["PROGRAM"]


@pytest.mark.parametrize(("token", "year"), [("valid", 2020), ("revoked", 2999)])
def test_an_expired_sso_session_names_its_profile_and_a_new_login_is_used(server, home, monkeypatch, token, year):
    from botocore.tokens import SSOTokenProvider

    monkeypatch.setattr(SSOTokenProvider, "_SSO_TOKEN_CACHE_DIR", str(home))  # botocore sets it when it is imported
    saved_login = home / f"{sha1(b'corp').hexdigest()}.json"
    saved_login.write_text(json.dumps({"accessToken": token, "expiresAt": f"{year}-01-01T00:00:00Z"}))
    aws = connect(server, "from-sso")
    error = failure(aws)
    assert (error.what, error.hint) == ("not logged in to AWS", "aws sso login --profile sso")
    saved_login.write_text(json.dumps({"accessToken": "valid", "expiresAt": "2999-01-01T00:00:00Z"}))
    aws.plane.clusters()
    assert server.assumed == [("SSO", "hsm")]


def test_request_expired_is_repeated_with_renewed_credentials(server, home):
    aws = connect(server, "user")
    aws.plane.clusters()
    server.expired_code = "RequestExpired"
    server.expired_keys.add("USER")
    save_key(home, "RENEWED")
    aws.plane.clusters()
    assert server.keys == ["USER", "USER", "RENEWED"]


def test_a_renewed_key_is_used_at_once_and_an_expired_one_is_sent_once(server, home):
    aws = connect(server, "user")
    server.expired_keys.add("USER")
    assert failure(aws).hint == "renew the access key of profile user in ~/.aws/credentials"
    save_key(home, "RENEWED")
    aws.plane.clusters()
    assert server.keys == ["USER", "USER", "RENEWED"]


def test_expired_variables_are_named(server, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "OLD")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "s")
    server.expired_keys.add("OLD")
    assert "AWS_SESSION_TOKEN" in failure(connect(server, None)).hint


def through_proxy(server, monkeypatch, host=PROXIED_HOST, tries=4):
    monkeypatch.setenv("HTTPS_PROXY", server.url.replace("//", "//ann:hidden@"))
    return Aws(profile="user", region=REGION, endpoint_url=f"https://{host}", tries=tries)


def test_a_proxy_that_inspects_tls_works_with_the_setting_that_the_error_names(server, home, monkeypatch):
    certificate = server.inspect_tls(home)
    assert "set AWS_CA_BUNDLE" in failure(through_proxy(server, monkeypatch)).hint
    assert server.tunnels == [f"{PROXIED_HOST}:443"], "it is not retried"
    other = self_signed(home, "other")
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(other))
    assert "set AWS_CA_BUNDLE" in failure(through_proxy(server, monkeypatch)).hint
    monkeypatch.setenv("AWS_CA_BUNDLE", str(other))
    assert f"AWS_CA_BUNDLE names {other}" in failure(through_proxy(server, monkeypatch)).hint
    monkeypatch.setenv("AWS_CA_BUNDLE", str(certificate))
    assert through_proxy(server, monkeypatch).plane.clusters() == ()
    assert "endpoint URL" in failure(through_proxy(server, monkeypatch, "other.invalid")).hint


@pytest.mark.parametrize(
    ("bundle", "says"), [("other.crt", "lacks the CA"), ("none.crt", "No such file"), ("other.key", "holds no PEM")]
)
def test_a_bundle_that_is_set_is_not_advised_again(server, home, monkeypatch, bundle, says):
    server.inspect_tls(home)
    self_signed(home, "other")
    (home / ".aws/config").write_text(f"[profile user]\nca_bundle = {home / bundle}\n")
    error = failure(through_proxy(server, monkeypatch))
    assert says in f"{error} {error.hint}"
    assert bundle in f"{error} {error.hint}"
    assert "ca_bundle of the profile" in error.hint
    assert "AWS_CA_BUNDLE" not in error.hint


def test_a_proxy_that_refuses_is_quoted_without_its_password(server, monkeypatch):
    error = failure(through_proxy(server, monkeypatch, tries=1))
    assert "407" in error.why
    assert "HTTPS_PROXY" in error.hint
    assert "hidden" not in str(error)


@pytest.mark.parametrize(
    ("code", "status", "may_pass"),
    [
        ("InvalidParameterValue", 400, False),
        ("RulesPerSecurityGroupLimitExceeded", 400, False),
        ("RequestLimitExceeded", 400, True),
        ("ThrottlingException", 400, True),
        ("Other", 429, True),
        ("Other", 503, True),
    ],
)
def test_trying_again_is_advised_only_for_what_may_pass(code, status, may_pass):
    answer = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}
    with pytest.raises(Unreachable) as raised, aws_errors("ec2:Any"):
        raise ClientError(answer, "Any")
    assert ("try again" in raised.value.hint) is may_pass
