"""Proves that names, passwords and locking of users work as in CloudHSM, also after a restart."""

from pathlib import Path

import pytest

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.lab.hsm.user import MAX_FAILURES, HsmUsers, LoginResult, UserRole

pytestmark = pytest.mark.extended

PASSWORD = "correct horse"


@pytest.fixture
def path(tmp_path: Path) -> Path:
    HsmUsers(tmp_path / "users.json").add("Ops_CU", UserRole.CRYPTO_USER, PASSWORD)
    return tmp_path / "users.json"


def test_a_new_hsm_has_an_admin_without_password_and_the_appliance_user(tmp_path: Path) -> None:
    users = HsmUsers(tmp_path / "users.json")
    assert [(user.name, user.role) for user in users.all()] == [
        ("admin", "unactivated-admin"),
        ("app_user", "internal(APPLIANCE_USER)"),
    ]
    assert users.authenticate("admin", "") is LoginResult.INCORRECT


def test_names_are_compared_without_case_and_passwords_with(path: Path) -> None:
    users = HsmUsers(path)
    assert users.authenticate("OPS_cu", PASSWORD) is LoginResult.OK
    assert users.authenticate("ops_cu", PASSWORD.upper()) is LoginResult.INCORRECT
    assert users.authenticate("nobody", PASSWORD) is LoginResult.INCORRECT


def test_five_wrong_passwords_lock_the_user_for_good(path: Path) -> None:
    for _ in range(MAX_FAILURES):
        assert HsmUsers(path).authenticate("ops_cu", "wrong wrong") is LoginResult.INCORRECT
    assert HsmUsers(path).authenticate("ops_cu", PASSWORD) is LoginResult.LOCKED


def test_a_right_password_clears_the_count(path: Path) -> None:
    users = HsmUsers(path)
    for password in ["wrong wrong"] * (MAX_FAILURES - 1) + [PASSWORD] + ["wrong wrong"] * (MAX_FAILURES - 1):
        users.authenticate("ops_cu", password)
    assert users.authenticate("ops_cu", PASSWORD) is LoginResult.OK


def test_the_file_holds_no_password_and_is_private(path: Path) -> None:
    assert PASSWORD not in path.read_text()
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("name", ["", "a" * 32, "with-hyphen", "a:b", "a b", "../up", "é"])
def test_names_cloudhsm_refuses_are_refused(path: Path, name: str) -> None:
    with pytest.raises(UsageError):
        HsmUsers(path).add(name, UserRole.CRYPTO_USER, PASSWORD)


@pytest.mark.parametrize("password", ["", "1234567", "x" * 33, "with:colon"])
def test_passwords_cloudhsm_refuses_are_refused(path: Path, password: str) -> None:
    with pytest.raises(UsageError):
        HsmUsers(path).add("other", UserRole.CRYPTO_USER, password)


def test_duplicate_users_and_a_second_activation_are_refused(path: Path) -> None:
    users = HsmUsers(path)
    with pytest.raises(Conflict):
        users.add("OPS_CU", UserRole.ADMIN, PASSWORD)
    users.activate(PASSWORD)
    assert users.authenticate("admin", PASSWORD) is LoginResult.OK
    with pytest.raises(Conflict):
        HsmUsers(path).activate(PASSWORD)
