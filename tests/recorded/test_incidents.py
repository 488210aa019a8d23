"""Each day of the page "Incidents" is pasted on a lab, with the procedures that it links to.

Afterwards plain cloudhsm-cli, with a password of its own, and OpenSSL say whether the day has ended well.
"""

import base64
import json
import os
import re
import shutil
import time
from contextlib import contextmanager
from pathlib import Path

import boto3
import pytest
from support.access.approvers import approvers
from support.access.hardened_cluster import OPERATOR
from support.forked_runs import ANY, data, hsmctl, shell
from support.judges import verify_signature
from support.lab.rehearsal import rehearsal
from support.manual_page import ManualPage

pytestmark = pytest.mark.extended
USER = "ops_cu"
TWO_HSMS = "--hsms 2 --azs 2"
OTHER_REGION = "us-west-2"


class Day:
    """A cluster `lab` whose application signs with the key `release`, which the newest backup has."""

    def __init__(self, lab):
        self.lab = lab
        lab.config.write_text(f'default_context = "prod"\n{lab.config.read_text()}')
        self.cloudhsm = boto3.Session().client("cloudhsmv2")
        self.cluster_id = data("cluster list", "[0].cluster_id")
        self.hsm_ids = data("hsm list", "[].hsm_id")
        self.first_password = self.stored_password(USER)
        hsmctl("key generate RSA --label release --for sign")
        hsmctl("key export release --out release.pub")
        Path("message").write_text("release 1.0")
        hsmctl("lab fault inject backup-taken")

    def section(self, heading, name="incidents"):
        page = ManualPage(name, self.lab, self.lab.config.name, OPERATOR, procedure=heading)
        page.end_at_next_heading()
        page.replacements |= {"orders": "lab", "billing": USER, "/etc/hsm": str(self.lab.folder)}
        return page

    def newest_backup(self):
        wait_until(lambda: {backup["BackupState"] for backup in self.backups()} == {"READY"})
        return max(self.backups(), key=lambda backup: backup["CreateTimestamp"])["BackupId"]

    def backups(self):
        return self.cloudhsm.describe_backups(Filters={"states": ["CREATE_IN_PROGRESS", "READY"]})["Backups"]

    def delete_hsms(self):
        for hsm_id in self.hsm_ids:
            self.cloudhsm.delete_hsm(ClusterId=self.cluster_id, HsmId=hsm_id)
        wait_until(lambda: not self.cluster()["Hsms"])

    def delete_cluster(self):
        self.cloudhsm.delete_cluster(ClusterId=self.cluster_id)
        wait_until(lambda: self.cluster()["State"] == "DELETED")

    def cluster(self):
        return self.cloudhsm.describe_clusters(Filters={"clusterIds": [self.cluster_id]})["Clusters"][0]

    def stored_password(self, user):
        settings = self.lab.settings
        source = settings["password"] if user == USER else settings["passwords"][user]
        return Path(source["file"]).read_text().strip()

    def cli(self, words, host="app1", **login):
        return shell(f"{self.lab.hosts[host].cli} {words}", ANY, **login)

    def sign(self, password="", host="app1"):
        key = "--key-filter attr.label=release attr.class=private-key"
        words = f"crypto sign rsa-pkcs {key} --hash-function sha256 --data-path message"
        return self.cli(
            words, host, CLOUDHSM_ROLE="crypto-user", CLOUDHSM_PIN=f"{USER}:{password or self.first_password}"
        )

    def assert_signs(self, password="", host="app1"):
        answer = self.sign(password, host)
        assert answer.returncode == 0, answer.stdout + answer.stderr
        Path("signature").write_bytes(base64.b64decode(json.loads(answer.stdout)["data"]["signature"]))
        verify_signature("message", "signature", "release.pub")

    def users(self, host="app1"):
        return {user["username"]: user for user in json.loads(self.cli("user list", host).stdout)["data"]["users"]}


@contextmanager
def day_on(options=TWO_HSMS):
    old_mask = os.umask(0o077)
    try:
        with rehearsal(f"{options} --seed-keys 2") as lab:
            yield Day(lab)
    finally:
        os.umask(old_mask)


def wait_until(condition):
    while not condition():
        time.sleep(0.2)


def printed(command, ended):
    return re.search(rf"hsmctl {command} [^\r\n]*", ended.text)[0]


def test_signing_fails_now_and_then():
    with day_on() as day:
        hsmctl(f"lab fault inject key-missing --hsm {day.hsm_ids[1]} --key release")
        hsmctl("lab fault inject logs-denied")  # instead of 15 minutes: they show that the key is new
        assert day.sign().returncode != 0
        page = day.section("Signing fails now and then")
        page.type(printed("hsm replace", page.run("sync check", 1)) + " --wait-for-copy 0s")
        page.follow()
        day.assert_signs()


@pytest.mark.parametrize("deleted", ["HSMs", "cluster"])
def test_the_cluster_or_all_its_hsms_were_deleted(deleted):
    with day_on() as day:
        day.delete_hsms()
        if deleted == "cluster":
            day.delete_cluster()
        assert day.sign().returncode != 0
        page = day.section("The cluster or all its HSMs were deleted")
        page.replacements["BACKUP"] = day.newest_backup()
        page.follow(until="status")
        page.type(printed("cluster", page.run("status", 1)))
        page.follow()
        day.assert_signs()
        hsmctl("status lab")


def test_the_region_is_lost():
    """The lab has HSMs in one region only. So that one survives, with nothing but a copy that comes from the other."""
    with day_on() as day:
        hsmctl(f"backup copy {day.newest_backup()} --to {OTHER_REGION}")
        far_copy = data(f"--region {OTHER_REGION} backup list", "[0].backup_id")
        day.delete_hsms()
        day.delete_cluster()
        day.newest_backup()
        for backup in day.backups():
            day.cloudhsm.delete_backup(BackupId=backup["BackupId"])
        other_region = boto3.Session().client("cloudhsmv2", OTHER_REGION)
        other_region.copy_backup_to_region(BackupId=far_copy, DestinationRegion=day.lab.settings["region"])
        hsmctl(f"lab fault inject region-down --region {OTHER_REGION}")
        page = day.section("The region is lost")
        page.replacements |= {"-c dr": "-c prod", "BACKUP": day.newest_backup()}
        assert day.newest_backup() in page.run("backup list").out
        page.follow()
        day.assert_signs()


def test_the_only_admin_is_locked():
    with day_on() as day:
        backup_id = day.newest_backup()
        for hsm_id in day.hsm_ids:
            hsmctl(f"lab fault inject user-locked --hsm {hsm_id} --user admin")
        page = day.section("The only admin is locked, or its password is lost")
        assert backup_id in page.run("user list", 1).text
        page.replacements["BACKUP"] = backup_id
        page.follow(until="user create")
        restore = day.section("3. Restore it", "recovery")
        restore.replacements["backup-q2w3e4r5t6y"] = f"{backup_id} --switch-client 'the only host'"
        restore.follow()
        page.follow()
        assert day.users()["admin"]["locked"] == "false"
        assert day.users()["alice"]["role"] == "admin"
        day.assert_signs()


def test_a_password_has_leaked():
    with day_on() as day:
        hsmctl("key generate AES --label records --for data --extractable")
        hsmctl(f"key set records extractable=false --confirm {day.cluster_id[-6:]}")
        page = day.section("A password has leaked")
        page.replacements["BACKUP"] = day.newest_backup()
        page.follow(until="key list")
        assert "records" in page.run("key list").out
        assert "Incorrect authentication" in day.sign().stdout
        day.assert_signs(day.stored_password(USER))


def test_a_colleague_leaves():
    with day_on(f"{TWO_HSMS} --hardened --clients 2") as day, approvers():
        configuration = day.lab.installation("app1").etc / "cloudhsm-cli.cfg"
        with_old_certificate = configuration.read_text()
        old_admin = {"CLOUDHSM_ROLE": "admin", "CLOUDHSM_PIN": f"admin:{day.stored_password('admin')}"}
        page = day.section("A colleague leaves")
        page.replacements["change-password"] = "change-password --bundle admin-password.json"
        page.follow(until="change-password")
        day.section("An approver leaves", "hardening").follow()
        page.follow()
        rotation = day.section("5. Change the password", "users")
        rotation.replacements["change-password"] = "change-password --bundle rotation.json"
        rotation.run("change-password")
        day.section("Replace the clients' CA", "hardening").follow()

        assert "bob" not in day.users()
        assert "Incorrect authentication" in day.cli("key list", **old_admin).stdout
        assert "Incorrect authentication" in day.sign().stdout
        day.assert_signs(day.stored_password(USER))
        configuration.write_text(with_old_certificate)
        assert day.cli("user list").returncode != 0


def test_the_customer_ca_is_lost():
    with day_on(f"{TWO_HSMS} --clients 2") as day:
        Path(day.lab.settings["customer_ca"]).unlink()
        (day.lab.installation("app2").etc / "customerCA.crt").unlink()
        assert day.sign(host="app2").returncode != 0
        shutil.copy(day.lab.installation("app1").etc / "customerCA.crt", ".")
        page = day.section("The customer CA's certificate or key is lost")
        page.replacements["HOST"] = "app2"
        page.follow()
        day.assert_signs(host="app2")


def test_a_laptop_dies_during_a_change():
    with day_on() as day:
        old = day.cluster()["Hsms"][0]
        bought = day.cloudhsm.create_hsm(ClusterId=day.cluster_id, AvailabilityZone=old["AvailabilityZone"])["Hsm"]
        wait_until(lambda: {hsm["State"] for hsm in day.cluster()["Hsms"]} == {"ACTIVE"})
        page = day.section("A laptop dies during a change")
        page.replacements["HSM"] = old["HsmId"]
        page.run("timeline")
        page.run("status", 1)  # app1 lacks the new address
        plan = page.run("hsm replace")
        page.type(printed("sync check", plan))
        page.type(printed("hsm remove", plan))
        page.follow()
        assert {hsm["HsmId"] for hsm in day.cluster()["Hsms"]} == {*day.hsm_ids, bought["HsmId"]} - {old["HsmId"]}
        day.assert_signs()


def test_the_bill_is_too_high():
    with day_on("--hsms 3") as day:
        day.section("The bill is too high").follow()
        assert len(day.cluster()["Hsms"]) == 2
        day.assert_signs()
