"""The token that the lab's client hosts offer to an ordinary context."""

import json
import sys
from pathlib import Path

import boto3
import pytest
from support.forked_runs import data, hsmctl, shell
from support.lab.rehearsal import rehearsal
from support.token.softhsm_token import MODULE, PASSWORD, USER, make_token

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def lab():
    with rehearsal("--hsms 2 --seed-keys 0 --delay 0") as lab:
        yield lab


def test_a_key_is_replicated_counted_logged_and_seen_by_cloudhsm_cli(lab):
    counts_before = data("lab status", "nodes[].keys")
    hsmctl("key generate aes --label from-the-desk")

    assert data("lab status", "nodes[].keys") == [count + 1 for count in counts_before]
    pin = f"ops_cu:{Path('lab/secrets/ops_cu').read_text().strip()}"
    listing = f"{lab.hosts['app1'].cli} key list --verbose --filter attr.label=from-the-desk"
    (key,) = json.loads(shell(listing, CLOUDHSM_ROLE="crypto-user", CLOUDHSM_PIN=pin).stdout)["data"]["matched_keys"]
    assert key["key-info"]["cluster-coverage"] == "full"
    log_group = f"/aws/cloudhsm/{data('cluster list', '[0].cluster_id')}"
    events = boto3.Session().client("logs").filter_log_events(logGroupName=log_group)["events"]
    assert any("CN_GENERATE_KEY" in event["message"] for event in events)


def test_the_library_needs_its_own_configuration_to_reach_an_hsm(lab):
    configuration = lab.installation("app1").configuration("pkcs11")
    original = configuration.read_text()
    configuration.write_text(original.replace('"port": 2223', '"port": 2225'))
    try:
        hsmctl("token show", (7,), "C_Initialize failed: CKR_GENERAL_ERROR")
    finally:
        configuration.write_text(original)


def test_the_users_are_read_before_the_login(lab):
    original = lab.config.read_text()
    lab.config.write_text(original.replace('user = "ops_cu"', 'user = "admin"'))
    try:
        refusal = hsmctl("token show", (5,), "admin")
    finally:
        lab.config.write_text(original)
    assert "CKR_" not in refusal.text


def test_no_cluster_is_created_if_the_host_of_the_ca_cannot_sign(lab):
    shell(f"{sys.executable} -m venv --without-pip bare")
    Path("pin").touch(0o600)
    Path("pin").write_text(f"{USER}:{PASSWORD}")
    original = lab.config.read_text()
    lab.config.write_text(f"""{original}
        python = "{lab.folder}/bare/bin/python3"
        [[context.prod.tokens]]
        name = "vault"
        host = "app1"
        module = "{MODULE}"
        environment = {{ SOFTHSM2_CONF = "{make_token(lab.folder / "vault")}" }}
        password = {{ file = "pin" }}
    """)
    options = "--ca-token vault --ca-key ca --ca-cert lab/ca/customer-ca.pem --switch-client test"
    try:
        hsmctl(f"cluster up second {options} --confirm second", (2,), "does not have the package python-pkcs11")
    finally:
        lab.config.write_text(original)
    assert len(data("cluster list")) == 1
