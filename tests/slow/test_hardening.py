"""The audit's advice and the manual each lead to a hardened cluster, and every job can still be done on it.

With -s, the number of commands that the advice needs is printed.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.access.approvers import approvers
from support.access.hardened_cluster import OPERATOR, assert_hardened, create_keys_to_wrap, hardening_page
from support.forked_runs import ANY, data, hsmctl, shell
from support.lab.rehearsal import Rehearsal, rehearsal
from support.manual_page import ManualPage
from support.shown_output import compares_output

pytestmark = pytest.mark.slow
MOST_ROUNDS = 6
EXAMPLE_HSM = "hsm-a2b3c4d5e6f"


class Auditee:
    """Pastes what the audits print, from top to bottom, and only fills in the blanks."""

    def __init__(self, lab: Rehearsal) -> None:
        self.commands: list[str] = []
        self.rounds = 0
        self._folder = lab.folder
        self._admin_names = iter(("alice", "bob"))
        os.umask(0o077)

    def follow_advice(self) -> None:
        while fixes := self._printed_fixes():
            self.rounds += 1
            assert self.rounds <= MOST_ROUNDS, fixes
            for fix in fixes:
                self._paste(fix.partition("  # ")[0])

    def _printed_fixes(self) -> list[str]:
        """Return the advice of every failed rule. One that several observations of a rule share is printed once."""
        fixes = []
        for rule in data("posture check", "rules[?outcome=='broken']", ANY):
            fixes += dict.fromkeys(seen["fix"] for seen in rule["observations"] if seen["outcome"] == "broken")
        return fixes

    def _paste(self, line: str) -> None:
        if not line.startswith("hsmctl"):
            self.commands += line.split(" && ")
            shell(line.replace("EMAIL", "ops@example.com"))
            return
        for command in line.split(" && "):
            self.commands.append(command)
            hsmctl(self._filled(command).removeprefix("hsmctl "), operator=OPERATOR)

    def _filled(self, command: str) -> str:
        """Return the command with names, and with files that the operator has made for it."""
        if "NAME --role admin" in command:
            return command.replace("NAME", next(self._admin_names))
        if user := re.search(r"(\w+) --key FILE", command):
            shell(f"test -e {user[1]}.pem || openssl genrsa -out {user[1]}.pem 2048")
            return command.replace("FILE", f"{user[1]}.pem")
        if "CA_FILE" in command:
            _issue("clients-ca", "-out clients-ca.pem -days 3650")
            return command.replace("CA_FILE", "clients-ca.pem")
        if host := re.search(r"client configure (\w+) --client-cert", command):
            issuer = "-CA clients-ca.pem -CAkey clients-ca.key -addext basicConstraints=CA:FALSE"
            _issue(host[1], f"-out {host[1]}.crt -days 365 {issuer}")
            path = self._folder / host[1]
            return command.replace("PATH", f"{path}.crt", 1).replace("PATH", f"{path}.key")
        return command.replace("NAME", "payments")


def _issue(name: str, options: str) -> None:
    shell(f"openssl req -x509 -newkey rsa:2048 -nodes -keyout {name}.key -subj /CN={name} {options}")


@pytest.fixture
def lab(request: pytest.FixtureRequest) -> Iterator[Rehearsal]:
    with rehearsal(f"{request.param} --seed-keys 8") as started_lab, approvers():
        yield started_lab


def harden_by_advice(lab: Rehearsal) -> None:
    auditee = Auditee(lab)
    auditee.follow_advice()
    print(f"{len(auditee.commands)} commands in {auditee.rounds} rounds", *auditee.commands, sep="\n")  # noqa: T201
    hsmctl("posture check")
    hsmctl("key lint")


@pytest.mark.parametrize("lab", ["--hsms 3"], indirect=True)
def test_the_advice_for_the_default_lab_leads_to_no_failed_rule(lab):
    harden_by_advice(lab)


@pytest.mark.parametrize("lab", ["--hsms 3 --clients 2"], indirect=True)
def test_every_job_can_be_done_after_the_advice(lab):
    harden_by_advice(lab)
    do_every_job(lab)


@compares_output(
    "hardening",
    "An approver leaves",
    "A key file is lost",
    "An admin forgot the password",
    "Renew a client certificate",
    "Replace the clients' CA",
)
@pytest.mark.parametrize("lab", ["--hardened --hsms 3 --clients 2"], indirect=True)
def test_every_job_can_be_done_on_a_hardened_lab(lab):
    for suffix in ("pem", "key"):
        Path(f"clients-ca.{suffix}").symlink_to(f"lab/ca/clients-ca.{suffix}")
    do_every_job(lab)


@compares_output("hardening", "Harden a new cluster")
@pytest.mark.parametrize("lab", ["--hsms 2 --azs 2 --clients 2 --closed-groups"], indirect=True)
def test_the_manual_hardens_a_new_cluster(lab):
    hardening_page(lab).follow(until="user create carol")
    assert_hardened()


def do_every_job(lab: Rehearsal) -> None:
    create_keys_to_wrap()
    hardening_page(lab, "user create carol").follow()
    assert_hardened()
    for job in (rotate_a_password, replace_an_hsm, repair_a_missing_key, restore_a_backup):
        job(lab)
        assert_hardened()
    move_a_host_to_the_restored_cluster(lab)


def procedure(lab: Rehearsal, name: str, heading: str) -> ManualPage:
    page = ManualPage(name, lab, lab.config.name, OPERATOR, procedure=heading)
    page.replacements["orders"] = "lab"
    return page


def rotate_a_password(lab: Rehearsal) -> None:
    """The page says to add --bundle to a change that needs approval."""
    page = procedure(lab, "users", "Manage an application's password")
    page.replacements["user create"] = "user create --bundle create.json"
    page.replacements["user change-password"] = "user change-password --bundle rotate.json"
    page.follow(until="key share")
    hsmctl("key generate AES --label invoices --crypto-user billing")
    page.follow()


def replace_an_hsm(_: Rehearsal) -> None:
    old_id = data("hsm list", "[0].hsm_id")
    hsmctl(f"hsm replace {old_id} --update-clients", operator=OPERATOR)
    assert old_id not in data("hsm list", "[].hsm_id")


def repair_a_missing_key(lab: Rehearsal) -> None:
    hsmctl("sync check")
    faulty_id = data("hsm list", "[?zone=='us-east-1b'].hsm_id | [0]")
    hsmctl(f"lab fault inject key-missing --hsm {faulty_id} --key db-kek-000")
    no_logs = data("lab fault inject logs-denied", "fault_id")  # instead of 15 minutes: they show that the key is new
    page = procedure(lab, "sync", "If a key is missing")
    page.replacements[EXAMPLE_HSM] = faulty_id
    page.replacements["--repair --update-clients"] = "--repair --update-clients --wait-for-copy 0s"
    page.follow(until="hsm replace")
    page.run("hsm replace")
    hsmctl(f"lab fault clear {no_logs}")
    page.follow()


def restore_a_backup(lab: Rehearsal) -> None:
    """app2 moves to the restored cluster."""
    hsmctl("config set cluster.lab.clients app1 cluster.restored.clients app2")
    backup_id = data("backup list lab", "max_by(@, &created).backup_id")
    hsmctl(f"cluster up restored --from-backup {backup_id} --hsms 2 --save --switch-client 'a test'", operator=OPERATOR)
    hsmctl("sync check restored")
    assert_hardened("restored")


def move_a_host_to_the_restored_cluster(_: Rehearsal) -> None:
    hsmctl("client configure app1 --cluster restored")
    hsmctl("client add app1 --cluster restored --save")
    assert_hardened("restored")
