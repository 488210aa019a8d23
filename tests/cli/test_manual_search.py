"""`hsmctl help WORDS` finds the task for what a worried operator types."""

import pytest
from support.command_run import hsmctl
from support.world import World

from hsmctl.app.manual_search import search_manual
from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

TASKS = {
    "users: Unlock a user": ["locked", "locked out", "user locked out", "wrong password"],
    "incidents: A password has leaked": ["leaked password", "password leaked revoke access"],
    "clusters: Add, remove and replace HSMs": ["hsm overloaded"],
    "incidents: The region is lost": ["region down", "us-east-1 is down"],
    "incidents: Signing fails now and then": ["key not found", "signing sometimes fails"],
    "hardening: An admin forgot the password": ["forgotten admin password"],
    "hardening: A key file is lost": ["lost mfa"],
    "recovery: Restore in another region": ["another region"],
    "recovery: Get a deleted or lost key back": ["I accidentally deleted a key", "recover key"],
    "recovery: Capacity": ["cluster full", "how many keys fit"],
    "troubleshooting: Debug output and crash reports": ["debug", "verbose", "crashed"],
    "monitoring: Stop an alarm": ["silence", "mute alert", "false alarm", "silence warning", "ignore warning"],
    "clusters: Park a cluster": ["stop paying", "pause cluster", "cost", "turn off the dev HSMs over the weekend"],
    "team: Locks": ["stale lock", "laptop died lock"],
    "client-hosts: Session Manager": ["port 22 closed"],
    "clusters: State a cluster's size": ["one HSM on purpose alarm"],
    "certificates: If the cluster's certificate or CA expires": ["CA expiry"],
    "monitoring: If a job exits with 6": ["exit code 6"],
    "sync: If a key is missing": ["key disappeared", "out of sync"],
    "clusters: Replace a failed HSM": ["hsm down", "dead HSM", "why is my HSM unhealthy?"],
    "net: Find what blocks a client": ["connection refused", "my app times out talking to the HSM"],
    "client-hosts: Check and configure a client": ["can't connect"],
    "hsm-deletion: If the deletion is refused": ["last copy"],
    "changes: Resume an interrupted change": ["stuck"],
    "keys: Rotate, change and delete": ["compromised key"],
    "key-tasks: Renewing a certificate": ["renew cert"],
    "prometheus: Alerts": ["send an alert to slack when something breaks"],
    "runbook: CloudHsmBackupOld": ["old backup"],
    "permissions: IAM permissions": ["access denied"],
    "client-hosts: SSH": ["ssh", "bastion"],
    "configuration: Timeouts": ["hangs", "slow"],
    "team: If S3 fails": ["s3 down"],
    "recovery: Backups": ["are my backups ok"],
    "monitoring: Check health": ["is my cluster healthy", "is everything ok"],
    "sync: Run a check": ["are my keys in sync"],
    "keys: Find": ["list my keys"],
    "keys: Share": ["who can use this key"],
    "keys: Export and copy": ["get the public key out"],
    "installation: Remove": ["uninstall"],
}


def helped(typed):
    return hsmctl(World(), "help", *typed.split()).out


def found(typed):
    return [f"{match.page}: {match.heading}" for match in search_manual(typed.split())]


@pytest.mark.parametrize(("typed", "task"), [(typed, task) for task, phrases in TASKS.items() for typed in phrases])
def test_the_task_comes_first(typed, task):
    assert found(typed)[0] == task


@pytest.mark.parametrize("typed", ["locked", "CA expiry", "ssh", "old backup", "access denied"])
def test_the_printed_command_opens_the_first_match(typed):
    first_match, *_, last_line = helped(typed).splitlines()
    section = helped(last_line.removeprefix("Read a section with: hsmctl help "))
    assert section.splitlines()[0] == f"# {first_match.partition(': ')[2]}"


@pytest.mark.parametrize("typed", ["Unlock a user", "users: Unlock a user", "unlock-a-user"])
def test_a_heading_opens_its_section(typed):
    assert helped(typed).startswith("# Unlock a user\n")


def test_a_section_has_its_subsections_and_ends_before_the_next():
    headings = [line for line in helped("watch certificates").splitlines() if line.startswith("#")]
    assert headings == ["# Watch certificates", "## If the cluster's certificate or CA expires"]


@pytest.mark.parametrize("typed", ["locks", "if it stops"])
def test_a_single_word_or_a_common_heading_is_searched_for(typed):
    assert "Read a section with" in helped(typed)


def test_a_script_gets_the_matches_of_a_heading():
    assert "help.search@1" in helped("unlock a user -o json")


@pytest.mark.parametrize("word", ["firewall", "cron", "quorum", "upgrade"])
def test_a_heading_comes_before_a_mention(word):
    assert word in found(word)[0].partition(":")[2].lower()


def test_one_unknown_word_spoils_no_question():
    assert found("aargh user locked")[0] == "users: Unlock a user"


def test_words_that_share_no_section_still_find_something():
    assert "client-hosts: SSH" in found("bastion uninstall")


@pytest.mark.parametrize("typed", ["aargh", "aargh user", "how do I"])
def test_words_that_the_manual_lacks_are_a_usage_error(typed):
    assert hsmctl(World(), "help", *typed.split()).code == ExitCode.USAGE


@pytest.mark.parametrize(
    ("typed", "step"), [("CKR_PIN_LOCKED", "user unlock"), ("key not found", "next: do not create")]
)
def test_an_error_is_explained(typed, step):
    assert step in helped(typed)


def test_a_number_is_not_taken_for_an_error_of_pkcs11():
    assert "CKR_" not in helped("6").splitlines()[0]
