"""scripts/acceptance reads its credentials again, trusts only those of its account, and sends an order once."""

import pytest
from botocore.exceptions import BotoCoreError
from support.acceptance.aws_proxy import aws_proxy, error_reply, json_reply
from support.acceptance.made_up import ACCOUNT, WORDS

from acceptance_run import arguments
from acceptance_run.account import Account, is_denial, may_have_arrived
from acceptance_run.errors import SignInFailed

IDENTITY = "<R><GetCallerIdentityResult><Account>{}</Account></GetCallerIdentityResult></R>"


class Aws:
    def __init__(self, folder):
        self._credentials = folder / "credentials"
        self.expired = set()

    def paste(self, token):
        self._credentials.write_text(f"[lent]\naws_access_key_id=A\naws_secret_access_key=S\naws_session_token={token}")

    def answer(self, request):
        if request.action == "sts:GetCallerIdentity":
            if request.token in self.expired:
                return 403, "text/xml", b"<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>"
            return 200, "text/xml", IDENTITY.format("444455556666" if request.token == "other" else ACCOUNT).encode()
        if request.token in self.expired:
            return error_reply("ExpiredTokenException")
        if request.action == "cloudhsm:CreateHsm":
            raise ConnectionResetError
        return json_reply({"Clusters": [{"ClusterId": request.token}]})


@pytest.fixture
def aws(tmp_path, monkeypatch):
    made_up = Aws(tmp_path)
    made_up.paste("first")
    with aws_proxy("http://127.0.0.1:1") as proxy:
        proxy.answer = made_up.answer
        made_up.requests = proxy.requests
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
        yield made_up


@pytest.fixture
def account(aws):
    signed_in = Account(arguments.parse([*WORDS, "--region=eu-west-1"])[1])
    signed_in.sign_in()
    return signed_in


def test_expired_keys_are_replaced_by_those_in_the_file(aws, account):
    aws.expired.add("first")
    with pytest.raises(SignInFailed) as failure:
        account.clusters()
    assert not is_denial(failure.value)  # the clean-up gives up after a denial
    aws.paste("second")
    assert account.clusters() == [{"ClusterId": "second"}]


def test_keys_of_another_account_are_not_used(aws, account):
    aws.expired.add("first")
    aws.paste("other")
    for _ in range(2):
        with pytest.raises(SignInFailed, match="another account"):
            account.clusters()
    assert {request.action for request in aws.requests if request.token == "other"} == {"sts:GetCallerIdentity"}


def test_an_order_whose_answer_is_lost_is_sent_once(aws, account):
    with pytest.raises(BotoCoreError) as failure:
        account.order("create_hsm", ClusterId="cluster-aaaaaaaaaab", AvailabilityZone="eu-west-1a")
    assert may_have_arrived(failure.value)
    assert [request.action for request in aws.requests].count("cloudhsm:CreateHsm") == 1
