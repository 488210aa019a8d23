"""A change that revokes access says that older backups keep it, and their restore names it."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.access.approval_files import write_key
from support.command_run import hsmctl
from support.initialization import certificates
from support.world import CLUSTER, HSMS, NOW, World

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.cluster.backups import Backups

BACKUP = Backup(
    backup_id="backup-aaaaaaaaaaa", state=BackupState.READY, cluster_id=CLUSTER, created=NOW - timedelta(hours=1)
)
CONFIRM = f"--confirm {CLUSTER[-6:]}"
DELETE = f"user delete bob {CONFIRM}"
DEREGISTER = f"mtls deregister 0x01 {CONFIRM}"
PASSWORD = "user change-password bob --sink file:password"
RESTORE = f"--from-backup {BACKUP.backup_id} --subnet subnet-a --subnet subnet-b --dry-run"
CA = certificates.root("old", NOW).pem


class Team(World):
    """A backup with a trust anchor and four more admins. The journal dates every change after it."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.plane.backup_list = (BACKUP,)
        self.consoles.cluster.anchors["0x01"] = (CA, set(HSMS))
        for users in self.consoles.cluster.users.values():
            admin = users["admin"]
            users.update(bob=admin, mia=replace(admin, mfa=True), quin=replace(admin, quorum=True))
            users["lou"] = replace(admin, failures=5)
        write_key(folder / "key.pem")
        (folder / "ca.pem").write_text(CA)

    def run(self, line: str):
        return hsmctl(self, *line.split(), folder=self.folder)

    def change(self, line: str) -> str:
        ran = self.run(line)
        assert ran.code == 0, ran.out + ran.err
        return ran.out + ran.err

    def revoked(self, backup: Backup = BACKUP) -> str:
        return "".join(self.hsmctl().use(Backups).revocation_warnings(backup)).partition(": ")[2]


@pytest.fixture
def team(tmp_path: Path, monkeypatch) -> Team:
    monkeypatch.chdir(tmp_path)
    return Team(tmp_path)


@pytest.mark.parametrize(
    ("line", "revoked"),
    [
        (DELETE, "user bob"),
        (PASSWORD, "the old password of bob"),
        ("user mfa remove mia", "the old MFA key of mia"),
        ("user mfa enrol mia --key key.pem", "the old MFA key of mia"),
        ("quorum register quin --key key.pem", "the old approval key of quin"),
        (DEREGISTER, "trust anchor 0x01"),
    ],
)
def test_a_revocation_is_named_in_its_plan_and_for_the_backup(team, line, revoked):
    assert team.change(line).count(f"older backups keep {revoked},") == 1
    assert team.revoked() == revoked


@pytest.mark.parametrize(
    "line", ["user unlock lou", "user mfa enrol bob --key key.pem", "quorum register bob --key key.pem"]
)
def test_other_changes_revoke_nothing(team, line):
    assert "older backups" not in team.change(line)
    assert team.revoked() == ""


def test_the_repair_of_a_role_revokes_nothing(team):
    users = team.consoles.cluster.users[HSMS[0]]
    users["bob"] = users["crypto_user"]
    assert "older backups" not in team.change("user repair bob --role admin --dry-run")


@pytest.mark.parametrize(
    ("lines", "revoked"),
    [
        (["user create ann --role admin", f"user delete ann {CONFIRM}"], ""),
        ([DEREGISTER, "mtls register ca.pem"], ""),
        (["quorum register bob --key key.pem"] * 2, ""),
        ([PASSWORD, DELETE, DEREGISTER], "user bob, trust anchor 0x01"),
        ([DELETE, "user create bob --role admin"], "user bob"),
    ],
)
def test_only_what_the_backup_has_and_the_cluster_lacks_is_named(team, lines, revoked):
    for line in lines:
        team.change(line)
    assert team.revoked() == revoked


@pytest.mark.parametrize(
    ("fields", "revoked"),
    [
        ({"created": NOW + timedelta(hours=1)}, ""),
        ({"cluster_id": "cluster-other"}, ""),
        ({"cluster_id": "", "source_cluster": CLUSTER}, "user bob"),
    ],
    ids=["newer", "of another cluster", "a copy"],
)
def test_only_earlier_backups_of_the_cluster_have_the_user(team, fields, revoked):
    team.change(DELETE)
    assert team.revoked(replace(BACKUP, **fields)) == revoked


@pytest.mark.parametrize(
    "line",
    [
        f"cluster create {RESTORE}",
        f"cluster up restored {RESTORE}",
        f"backup copy {BACKUP.backup_id} --to eu-west-1 --dry-run",
        "recovery report",
    ],
)
def test_a_command_names_what_was_revoked_and_keeps_its_exit_code(team, line):
    before = team.run(line)
    team.change(DELETE)
    after = team.run(line)
    assert "revoked" not in before.out + before.err
    assert "revoked since: user bob" in after.out + after.err
    assert after.code == before.code
