"""One assumption after the other is made false. The report of scripts/acceptance refutes that one, and no other."""

import base64
import json
import ssl

import pytest
from support.acceptance.aws_proxy import error_reply, json_reply
from support.acceptance.lent_account import lent_account

from acceptance_run.steps import STEPS

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("acceptance-assumptions")]

JUDGING_STEPS = ("new-key", "encrypt", "ml-dsa", "key-counts", "wrong-password", "retry-mode", "doctor")
JUDGING_STEPS += ("bring-back", "empty-restore")
"""With what they need, these are all steps that judge an assumption."""


@pytest.fixture(scope="module")
def lent():
    with lent_account() as made:
        yield made


@pytest.fixture
def account(lent):
    lent.reset()
    before = lent.inventory()
    cli = lent.lab.installation("app1").root / "bin" / "cloudhsm-cli"
    program = cli.read_bytes()
    yield lent
    cli.write_bytes(program)
    (lent.config_folder() / "lab.json").unlink(missing_ok=True)
    assert lent.inventory() == before
    assert lent.actions_beyond_the_policy() == set()


def cli_behaves(**settings):
    return lambda account: (account.config_folder() / "lab.json").write_text(json.dumps(settings))


def aws_answers(action, answer):
    def arrange(account):
        account.proxy.answer = lambda request: answer(request) if request.action == action else None

    return arrange


def clusters_show(change):
    def answer(request):
        document = json.loads(request.ask_lab()[2])
        for cluster in document["Clusters"]:
            change(cluster)
        return json_reply(document)

    return aws_answers("cloudhsm:DescribeClusters", answer)


def without_cluster_ids(request):
    status, content_type, body = request.ask_lab()
    return status, content_type, body.replace(b"cluster-", b"hidden-")


def refuse_an_address(request):
    if b"IpAddress" in request.body:
        return error_reply("CloudHsmInvalidRequestException", "The IP address is not available.")
    return None


def degraded_if_restored_and_empty(cluster):
    if cluster.get("SourceBackupId") and not cluster["Hsms"] and cluster["State"] == "ACTIVE":
        cluster["State"] = "DEGRADED"


def with_another_signature(cluster):
    certificates = cluster.get("Certificates", {})
    if pem := certificates.get("ManufacturerHardwareCertificate"):
        der = base64.b64decode("".join(pem.strip().splitlines()[1:-1]))
        certificates["ManufacturerHardwareCertificate"] = ssl.DER_cert_to_PEM_cert(der[:-1] + bytes([der[-1] ^ 1]))


def other_words_for_a_wrong_password(account):
    cli = account.lab.installation("app1").root / "bin" / "cloudhsm-cli"
    original = cli.with_name("original-cli")
    original.write_bytes(cli.read_bytes())
    original.chmod(0o700)
    cli.write_text(f"""#!/bin/sh
[ -n "$CLOUDHSM_PIN" ] && [ "$*" = "key list" ] || exec {original} "$@"
{original} "$@" | sed 's/Login failed: Incorrect authentication credentials/The HSM said no/'
""")


FALSE = {
    "hardware-chain": clusters_show(with_another_signature),
    "old-address": aws_answers("cloudhsm:CreateHsm", refuse_an_address),
    "hsm-info": cli_behaves(members_missing="list"),
    "each-hsm": cli_behaves(members_missing="fail"),
    "login-refusal": other_words_for_a_wrong_password,
    "restored-cluster": clusters_show(degraded_if_restored_and_empty),
    "cloudtrail": aws_answers("cloudtrail:LookupEvents", without_cluster_ids),
    "quotas": aws_answers("servicequotas:ListServiceQuotas", lambda _: json_reply({"Quotas": []})),
}


@pytest.mark.parametrize("name", FALSE)
def test_only_the_false_assumption_is_refuted(account, name):
    FALSE[name](account)
    assert account.run(steps=JUDGING_STEPS).code == 1
    assert account.refuted() == {name}
    assert "skipped" not in account.outcomes().values()


def test_a_cli_that_ignores_a_named_configuration_is_refuted_and_needs_four_hsms(account):
    cli_behaves(fixed_configuration=True)(account)
    assert account.run(steps=[step.name for step in STEPS]).code == 1
    assert account.refuted() == {"cli-config"}
    assert account.outcomes() == dict.fromkeys([*(step.name for step in STEPS), "clean-up"], "passed")
    assert account.changes().count("cloudhsm:CreateHsm") == 7
    assert account.report["most_hsms"] <= 4
