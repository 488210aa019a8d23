"""Proves that cloudhsm-cli shows each user fault on one HSM only, and that it can be cleared."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.lab.emulated_cli import PASSWORD, CliLab

from hsmctl.base.errors import Conflict
from hsmctl.lab.faults.fault import ActiveFaults, new_fault
from hsmctl.lab.faults.user import UserFaults
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.user import LoginResult, User, UserRole

pytestmark = pytest.mark.extended

BENT, SOUND = "10.0.2.10", "10.0.1.10"


@pytest.fixture
def lab(tmp_path: Path) -> CliLab:
    made = CliLab(tmp_path)
    made.add(SOUND, BENT)
    for hsm in made.hsms.values():
        hsm.users.add("ops_cu", UserRole.CRYPTO_USER, PASSWORD)
    return made


@pytest.fixture
def faults(lab: CliLab, tmp_path: Path) -> UserFaults:
    """The fault handler, with this HSM as the second one of the client's configuration."""
    folder = LabFolder(tmp_path / "faulty")
    node = folder.node("hsm-b")
    node.path.parent.mkdir(parents=True)
    node.path.symlink_to(lab.nodes[BENT].folder.path)

    def put(_: str, name: str, user: User | None, place: int) -> None:
        lab.hsms[BENT].users.put(name, user, place)

    return UserFaults(lab=folder, active=ActiveFaults(folder.faults), put=put, default="ops_cu")


@pytest.mark.parametrize(
    ("name", "member", "shown"),
    [
        ("user-missing", "cluster-coverage", "inconsistent"),
        ("user-locked", "locked", "inconsistent"),
        ("user-role", "role", "inconsistent"),
        ("user-mfa", "mfa", [{"strategy": "token-sign", "status": "inconsistent"}]),
        ("user-quorum", "quorum", [{"strategy": "token-sign", "status": "inconsistent"}]),
    ],
)
def test_a_fault_is_seen_and_undone(lab: CliLab, faults: UserFaults, name: str, member: str, shown: object) -> None:
    before = lab.user("ops_cu")
    fault = faults.active.add(faults.prepare(new_fault(name, hsm="hsm-b")))
    faults.apply(fault)
    assert lab.user("ops_cu") == {**before, member: shown}
    faults.active.remove(fault.fault_id)
    faults.apply(fault)
    assert lab.user("ops_cu") == before


def test_another_password_is_noticed_only_by_a_login(lab: CliLab, faults: UserFaults) -> None:
    before = lab.user("ops_cu")
    faults.apply(faults.active.add(faults.prepare(new_fault("user-password", hsm="hsm-b"))))
    assert lab.user("ops_cu") == before
    verdicts = [lab.hsms[each].users.authenticate("ops_cu", PASSWORD) for each in (SOUND, BENT)]
    assert verdicts == [LoginResult.OK, LoginResult.INCORRECT]


def test_a_registered_user_loses_the_registration(lab: CliLab, faults: UserFaults) -> None:
    for hsm in lab.hsms.values():
        hsm.users.store(replace(hsm.users.require("ops_cu"), quorum=True, public_key="a key"))
    faults.apply(faults.active.add(faults.prepare(new_fault("user-quorum", hsm="hsm-b"))))
    assert [hsm.users.require("ops_cu").quorum for hsm in lab.hsms.values()] == [True, False]


def test_a_repaired_fault_must_be_cleared_before_the_next(lab, faults):
    missing = new_fault("user-missing", hsm="hsm-b")
    first = faults.active.add(faults.prepare(missing))
    faults.apply(first)
    lab.hsms[BENT].users.add("ops_cu", UserRole.CRYPTO_USER, PASSWORD)
    with pytest.raises(Conflict, match="it was repaired"):
        faults.prepare(missing)
    faults.active.remove(first.fault_id)
    faults.apply(first)
    faults.apply(faults.active.add(faults.prepare(missing)))
    assert lab.user("ops_cu")["cluster-coverage"] == "inconsistent"
