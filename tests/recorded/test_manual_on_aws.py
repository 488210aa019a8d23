"""The procedures of the manual, followed with an ordinary context on one lab with sshd and closed security groups.

The tests run in their order; each starts from the clusters that the earlier ones left.
"""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

import boto3
import pytest
from support.forked_runs import Ended, Operator, data, hsmctl, shell
from support.lab.rehearsal import Rehearsal, rehearsal
from support.manual_page import PASSPHRASE, ManualPage, prepare_reader
from support.shown_output import compares_output

from hsmctl.cluster.io.certificate_chain import PUBLISHED_ROOTS

pytestmark = pytest.mark.extended

CONFIG = "prod.toml"
EXAMPLE_HSM = "hsm-a2b3c4d5e6f"
EXAMPLE_BACKUP = "backup-q2w3e4r5t6y"
READER = Operator({"": PASSPHRASE}, confirms=True)


@pytest.fixture(scope="module")
def lab() -> Iterator[Rehearsal]:
    with rehearsal("--empty --zones 2 --clients 4 --closed-groups") as running:
        prepare_reader(running)
        yield running
    aws.cache_clear()


def procedure(lab: Rehearsal, page: str, heading: str, *policies: str) -> ManualPage:
    followed = ManualPage(page, lab, CONFIG, READER, procedure=heading)
    if policies:
        followed.allow_only(*policies)
    return followed


def output(results: dict[str, Ended], words: str) -> str:
    """What the last command with these words printed, on one line."""
    texts = [ended.text for line, ended in results.items() if words in line]
    return " ".join(texts[-1].split())


@cache
def aws(service: str):
    return boto3.Session().client(service)


def password(secret: str) -> str:
    return json.loads(aws("secretsmanager").get_secret_value(SecretId=secret)["SecretString"])["password"]


def cluster(name: str) -> dict:
    tag = {"Key": "Name", "Value": name}
    (found,) = [each for each in aws("cloudhsmv2").describe_clusters()["Clusters"] if tag in each.get("TagList", ())]
    return found


def hsms_by_zone(name: str) -> list[str]:
    return [hsm["HsmId"] for hsm in sorted(cluster(name)["Hsms"], key=lambda hsm: hsm["AvailabilityZone"])]


class Application:
    """A cloudhsm-cli that stays logged in."""

    def __init__(self, process: subprocess.Popen) -> None:
        self._process = process

    def succeeds(self, command: str) -> bool:
        self._process.stdin.write(f"{command}\n")
        self._process.stdin.flush()
        answer = ""
        while not answer.endswith("\n}\n"):
            line = self._process.stdout.readline()
            assert line, answer
            answer += line
        return json.loads(answer[answer.index("{") :])["error_code"] == 0

    def can_sign(self) -> bool:
        key = "--key-filter attr.label=invoices attr.class=private-key"
        return self.succeeds(f"crypto sign ecdsa {key} --hash-function sha256 --data b3JkZXI=")


@contextmanager
def application(lab: Rehearsal, pin: str) -> Iterator[Application]:
    user, secret = pin.split(":")
    command = [lab.hosts["app1"].cli, "interactive"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        running = Application(process)
        assert running.succeeds(f"login --username {user} --role crypto-user --password {secret}")
        yield running


@compares_output("first-cluster", "Create a cluster")
def test_create_a_cluster(lab: Rehearsal) -> None:
    page = procedure(lab, "first-cluster", "What you need")
    page.allow_only()
    assert PUBLISHED_ROOTS["AWS CloudHSM Root G1"] in page.text
    page.leave_out("--trust-anchor", "-in orders.csr", "--signed-cert")  # the second cluster has an offline CA
    results = page.follow()
    assert re.search(r"=([0-9A-F]{2}:){31}[0-9A-F]{2}$", output(results, "-fingerprint"))
    assert "secret:hsm/admin2" in output(results, "iam policy")
    assert "in the cluster's security group" in output(results, "--dry-run")
    assert re.search(r"▲ \d+ set the first admin's password", output(results, "--dry-run"))
    assert "is ACTIVE with 2 HSMs" in output(results, "--confirm orders")
    assert "No problems" in output(results, "status")
    assert {"admin", "admin2", "app"} <= set(output(results, "user list").split())


@compares_output("connect", "Set up a context")
def test_connect_to_an_existing_cluster(lab: Rehearsal) -> None:
    replies = {
        r"SSH name of .*\]: ": "app1.internal",
        r"Where is the password of app\? \[skip\]: ": "secretsmanager:hsm/app",
        r".*\]:? ": "",
    }
    page = ManualPage("first-look", lab, "first-look.toml", Operator({}, replies=replies))
    page.replacements["config setup"] = "config setup --emulator"
    page.allow_only("viewer", options="--secret secretsmanager:hsm/app")
    page.leave_out("iam policy viewer")  # attached above, with the password
    results = page.follow()
    assert "No problems in 1 cluster" in results["hsmctl status"].text
    assert json.loads((lab.folder / "report.json").read_text())["environment"] == "lab"


@compares_output("client-hosts", "Add a client host")
def test_add_a_client_host(lab: Rehearsal) -> None:
    page = procedure(lab, "client-hosts", "Add a client host", "scaler")
    page.follow(until="client add")
    page.type("hsmctl -c prod net explain --client app2", 1)
    results = page.follow()
    assert "connected to 2 of 2 ACTIVE HSMs" in output(results, "client add")


@compares_output("users", "Manage an application's password")
def test_the_password_of_an_application_is_rotated_while_it_can_always_sign(lab: Rehearsal) -> None:
    page = procedure(lab, "users", "Manage an application's password", "provisioner")
    results = page.follow(until="user create billing2")
    assert "secret:hsm/billing2" in output(results, "iam policy")
    assert "coverage full" in output(results, "user create")
    old_pin = shell(f"{page.script()}printenv CLOUDHSM_PIN").stdout.strip()
    with application(lab, old_pin) as old:
        pair = "ec --curve secp256r1 --public-label invoices --private-label invoices --private-attributes sign=true"
        assert old.succeeds(f"key generate-asymmetric-pair {pair}")
        refused = page.type("hsmctl -c prod user change-password billing", 7).text
        assert "stop the applications that use billing" in refused.partition("not change the password of")[2]
        assert "if the session is a stranger's" in refused
        assert f"billing:{password('hsm/billing')}" == old_pin
        page.follow(until="change-password")
        assert old.can_sign()
    with application(lab, f"billing2:{password('hsm/billing2')}") as second:
        page.run("change-password")
        assert second.can_sign()
        new_pin = f"billing:{password('hsm/billing')}"
        assert new_pin != old_pin
        results = page.follow()
        assert not second.can_sign()
    with application(lab, new_pin) as new:
        assert new.can_sign()
    assert "billing crypto-user no full" in output(results, "user list")


@compares_output("sync", "If a key is missing")
def test_a_missing_key(lab: Rehearsal) -> None:
    with application(lab, f"app:{password('hsm/app')}") as orders:
        assert orders.succeeds("key generate-symmetric aes --label orders-kek --key-length-bytes 32")
    page = procedure(lab, "sync", "If a key is missing", "scaler")
    page.type("hsmctl -c prod sync check")  # a key that no check has seen counts as being copied
    good, faulty = hsms_by_zone("orders")
    hsmctl(f"lab fault inject key-missing --hsm {faulty} --key orders-kek")
    no_logs = data("lab fault inject logs-denied", "fault_id")  # instead of 15 minutes: they show that the key is new
    page.replacements[EXAMPLE_HSM] = faulty
    page.replacements["--repair --update-clients"] = "--repair --update-clients --wait-for-copy 0s"
    results = page.follow(until="hsm replace")
    assert "Key orders-kek" in output(results, "sync check orders")
    assert "orders-kek" not in (lab.folder / "case.json").read_text()
    page.run("hsm replace")
    hsmctl(f"lab fault clear {no_logs}")
    assert "No differences found" in output(page.follow(), "sync check")
    assert {good, faulty} & set(hsms_by_zone("orders")) == {good}


@compares_output("clusters", "Replace a failed HSM")
def test_replace_a_failed_hsm(lab: Rehearsal) -> None:
    failed, good = hsms_by_zone("orders")
    hsmctl(f"lab fault inject node-down --hsm {failed}")
    page = procedure(lab, "clusters", "Replace a failed HSM", "scaler")
    page.replacements[EXAMPLE_HSM] = failed
    results = page.follow()
    assert f"{failed} is unhealthy" in " ".join(results["hsmctl -c prod status orders"].text.split())
    assert f"Type {cluster('orders')['ClusterId'][-6:]} " in output(results, "hsm replace")
    assert "is kept beside its replacement" in output(results, "--host")
    hsmctl(
        f"hsm replace {failed} --repair --update-clients --allow-last-copy x --cluster orders --confirm {failed[-6:]}"
    )
    hsmctl("sync check orders", (0, 6))
    assert {failed, good} & set(hsms_by_zone("orders")) == {good}


@compares_output("recovery", "Restore a backup")
def test_restore_a_backup(lab: Rehearsal) -> None:
    page = procedure(lab, "recovery", "Restore a backup", "provisioner")
    page.replacements[EXAMPLE_BACKUP] = re.search(r"backup-\w+", page.run("backup list").text)[0]
    results = page.follow(until="client configure")
    # The keys are orders-kek and billing's pair, of which the context's own user sees the public half.
    assert re.search(r"No differences found in (all 3|2 of 3|2) keys", output(results, "sync check"))
    assert "billing" in output(results, "user list")
    assert "connected to 2 of 2 ACTIVE HSMs" in output(page.follow(), "client add")


@compares_output("passwords", "Store passwords for unattended use")
def test_unattended_use(lab: Rehearsal) -> None:
    page = ManualPage("passwords", lab, CONFIG)
    page.replacements["ROLE"] = "provisioner"
    page.leave_out("operation resume ID")  # tests/access/test_password_change.py interrupts the change
    page.leave_out("count_only_users payments", "sync check orders")  # test_manual_in_memory.py has that user
    page.follow()
    page.type("hsmctl -c prod user create ann --role crypto-user --cluster restored --sink ssm:/hsm/ann")


@compares_output("several-clusters", "Change a password that clusters share")
def test_change_a_password_that_clusters_share(lab: Rehearsal) -> None:
    shared = password("hsm/admin")
    moving = procedure(lab, "several-clusters", "Change a password that clusters share")
    moving.replacements["staging"] = "restored"
    moving.follow()
    assert password("hsm/admin") == shared != password("hsm/restored/admin")


@compares_output("several-clusters", "Use several clusters in one context")
@compares_output("first-cluster", "With an offline CA")
def test_several_clusters_in_one_context_the_second_with_an_offline_ca(lab: Rehearsal) -> None:
    page = procedure(lab, "several-clusters", "Use several clusters in one context", "provisioner")
    page.replacements["app1,app2"] = "app1"  # app2 has moved to the restored cluster
    page.type("hsmctl -c prod config set cluster.restored.customer_ca customerCA.crt")  # step 1 for that cluster
    results = page.follow(until="prod status")
    assert "secret:hsm/*/admin" in output(results, "iam policy")
    assert all(words in output(results, "--dry-run") for words in ("hsm/staging/admin", "app4"))

    offline = procedure(lab, "first-cluster", "With an offline CA")
    offline.replacements["orders"] = "staging"
    assert "is ACTIVE with 2 HSMs" in output(offline.follow(until="prod status"), "--signed-cert")

    assert "No problems in 3 clusters" in output(page.follow(), "status")
    assert password("hsm/staging/admin") != password("hsm/admin")
    assert (lab.folder / "staging-ca.crt").exists()


@compares_output("clusters", "Retire a cluster")
def test_retire_a_cluster(lab: Rehearsal) -> None:
    page = procedure(lab, "clusters", "Retire a cluster", "scaler", "backup", "break-glass")
    results = page.follow(until="backup retain")
    assert "app" in output(results, "timeline").split()
    backup = re.search(r"backup id (backup-\w+)", output(results, "cluster scale"))[1]
    page.replacements[EXAMPLE_BACKUP] = backup
    results = page.follow()
    assert all(words in output(results, "cluster delete") for words in (backup, "hsm/staging/admin", "app4"))
    assert "staging" not in output(results, "cluster list")
    assert re.search(rf"{backup} READY [^✓]* forever", output(results, "backup list"))
