"""The setting `accounts`: what it accepts, the policies that it needs, and the sessions that it opens."""

import json
import re
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

import pytest
from support.command_run import hsmctl
from support.world import World, connected

from hsmctl.aws.session import Aws
from hsmctl.base.command import commands_in
from hsmctl.base.errors import Denied, UsageError
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.check import find_problems
from hsmctl.base.settings.editor import ConfigFile
from hsmctl.base.settings.entries import AccountEntry
from hsmctl.base.settings.hints import access_hint
from hsmctl.base.settings.loader import read
from hsmctl.net.io.account_sessions import AccountSessions
from hsmctl.net.io.aws_operations import OPERATIONS

HOME = "111111111111"
OTHER = "222222222222"
THIRD = "333333333333"


def context_of(folder: Path, text: str) -> Context:
    path = folder / "config.toml"
    path.write_text(text)
    return read(path)["prod"]


def test_an_accounts_own_entry_comes_before_the_role_for_all(tmp_path):
    text = f'[context.prod.accounts]\n{OTHER} = {{ profile = "network" }}\n"*" = {{ role = "ops/reader" }}'
    context = context_of(tmp_path, text)
    assert context.access_to(OTHER) == AccountEntry(profile="network")
    assert context.access_to(THIRD).role_arn("aws-cn", THIRD) == f"arn:aws-cn:iam::{THIRD}:role/ops/reader"
    assert context.access_to("amazon-elb") is None


def test_the_hint_is_a_setting_that_gives_access(tmp_path):
    key, _ = commands_in(access_hint(OTHER))[-1].arguments
    file = ConfigFile(tmp_path, f'[context.prod]\naccounts.{OTHER}.profile = "wrong"')
    file.set("prod", {key: "hsmctl-network"})
    assert file.contexts()["prod"].access_to(OTHER) == AccountEntry(role="hsmctl-network")


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ('network = { role = "r" }', "12-digit"),
        (f"{OTHER} = {{}}", "either profile or role"),
        (f'{OTHER} = {{ role = "r", profile = "p" }}', "either profile or role"),
        (f'{OTHER} = {{ profile = "p", external_id = "x" }}', "external_id is for role"),
        (f'{OTHER} = {{ role = "arn:aws:iam::{THIRD}:role/r" }}', "in this account"),
        (f'{OTHER} = "reader"', "not a section"),
        ('"*" = { profile = "p" }', "belongs to one account"),
        (f'"*" = {{ role = "arn:aws:iam::{THIRD}:role/r" }}', "belongs to one account"),
    ],
)
def test_a_wrong_entry_is_refused(line, why, tmp_path):
    with pytest.raises(UsageError, match=why):
        context_of(tmp_path, f"[context.prod.accounts]\n{line}")


def test_config_check_finds_a_missing_profile(tmp_path):
    context = Context(accounts={OTHER: AccountEntry(profile="nobody")})
    environ = {"AWS_CONFIG_FILE": str(tmp_path / "none"), "AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "none")}
    assert [problem.key for problem in find_problems(context, environ)] == [f"accounts.{OTHER}.profile"]


def test_the_role_only_reads_the_network_and_viewers_may_assume_it(tmp_path):
    accounts = {"*": AccountEntry(role="reader"), OTHER: AccountEntry(profile="network")}
    password = Source(SourceKind.SECRETS_MANAGER, ("hsm/app",))
    context = Context(name="prod", accounts=accounts, user="app", password=password)

    def statements(role):
        printed = hsmctl(World(), "iam", "policy", role, context=context, folder=tmp_path).out
        return {statement["Sid"]: statement for statement in json.loads(printed)["Statement"]}

    actions = {action for statement in statements("network").values() for action in statement["Action"]}
    needed = {operation.action for operation in OPERATIONS.values()} | {"cloudwatch:GetMetricData"}
    assert actions - {"ec2:DescribeRegions"} == needed
    assert statements("viewer")["OtherAccounts"]["Resource"] == ["arn:aws:iam::*:role/reader"]
    assert "OtherAccounts" not in statements("backup")


class Sts(BaseHTTPRequestHandler):
    """An access key is its account; only the role `reader` can be assumed."""

    def log_message(self, *_):
        pass

    def do_POST(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        account = re.search(r"Credential=(\d+)", self.headers["Authorization"])[1]
        status = 200
        result = f"<Account>{account}</Account><Arn>arn:aws:iam::{account}:user/u</Arn>"
        if form["Action"] == "AssumeRole":
            self.server.assumed.append((account, form["RoleArn"], form.get("ExternalId")))
            key = f"<AccessKeyId>{form['RoleArn'].split(':')[4]}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>"
            rest = "<SessionToken>t</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration>"
            result = f"<Credentials>{key}{rest}</Credentials>"
        body = f"<R><{form['Action']}Result>{result}</{form['Action']}Result></R>"
        if not form.get("RoleArn", "/reader").endswith("/reader"):
            status = 403
            body = (
                "<ErrorResponse><Error><Code>AccessDenied</Code><Message>not trusted</Message></Error></ErrorResponse>"
            )
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


def test_sessions_use_the_role_or_the_profile_and_refuse_a_wrong_one(tmp_path, monkeypatch):
    keys = {"home": HOME, "other": OTHER}
    profiles = (f"[{name}]\naws_access_key_id={key}\naws_secret_access_key=s\n" for name, key in keys.items())
    (tmp_path / "credentials").write_text("".join(profiles))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    server = ThreadingHTTPServer(("127.0.0.1", 0), Sts)
    server.assumed = []
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    aws = Aws(profile="home", region="us-east-1", endpoint_url=f"http://127.0.0.1:{server.server_port}")

    def signed_in_to(account, entry):
        context = replace(Context(name="prod"), accounts={OTHER: entry, THIRD: entry})
        sessions = connected(context=context, aws=aws).use(AccountSessions)
        return {sessions.session(account).identity().caller().account for _ in range(2)}

    try:
        assert signed_in_to(THIRD, AccountEntry(role="reader", external_id="acme")) == {THIRD}
        assert server.assumed == [(HOME, f"arn:aws:iam::{THIRD}:role/reader", "acme")]
        assert signed_in_to(OTHER, AccountEntry(profile="other")) == {OTHER}
        with pytest.raises(Denied, match=f"belongs to account {OTHER}"):
            signed_in_to(THIRD, AccountEntry(profile="other"))
        with pytest.raises(Denied, match="sts:AssumeRole"):
            signed_in_to(THIRD, AccountEntry(role="admin"))
        with pytest.raises(Denied, match="gives no access"):
            signed_in_to("444444444444", AccountEntry(role="reader"))
    finally:
        server.shutdown()
        server.server_close()
