"""With admins who have MFA and a quorum of 2 of 3, every change of an approver works and leaves all three in place."""

from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, NoEncryption, PrivateFormat
from support.access.approval_files import write_key
from support.command_run import Ran, hsmctl
from support.world import CLUSTER, HSMS, FakeClock, World, lab_context

from hsmctl.base.errors import ExitCode
from hsmctl.cluster.io.approval_bundle import FileBundles

ADMINS = ("admin", "alice", "bob")


class SigningClock(FakeClock):
    """While a change waits, admin and alice sign its bundle."""

    def __init__(self, bundle: Path) -> None:
        super().__init__()
        self._path = str(bundle)

    def sleep(self, seconds: float) -> None:
        super().sleep(seconds)
        bundle = FileBundles().read(self._path)
        FileBundles().write(
            self._path, bundle.with_signature("admin", "admin", b"1").with_signature("alice", "admin", b"2")
        )


class HardenedWorld(World):
    """Three admins with MFA, who all approve, and a context that names their keys."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.bundle = folder / "approve.json"
        super().__init__(clock=SigningClock(self.bundle))
        self.key = write_key(folder / "approver.pem")
        self.admin_keys = dict.fromkeys(ADMINS, str(self.key))
        self.cluster = self.consoles.cluster
        self.cluster.values.update(user=2, quorum=2)
        for users in self.cluster.users.values():
            users.update(dict.fromkeys(ADMINS, replace(users["admin"], mfa=True, quorum=True)))

    def run(self, *words: str) -> Ran:
        context = replace(lab_context(), admin_keys=self.admin_keys)
        return hsmctl(self, *words, context=context, folder=self.folder)

    def change(self, *words: str) -> Ran:
        return self.run(*words, "--bundle", str(self.bundle))

    def edit(self, name: str, hsms=HSMS, **fields) -> None:
        for hsm in hsms:
            self.cluster.users[hsm][name] = replace(self.cluster.users[hsm][name], **fields)

    def user(self, name: str):
        return next(user for user in self.cluster.listing() if user.name == name)


@pytest.fixture
def world(tmp_path: Path) -> HardenedWorld:
    return HardenedWorld(tmp_path)


@pytest.fixture(scope="module")
def second_key() -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(public_exponent=65537, key_size=2048)


def written(key: rsa.RSAPrivateKey, path: Path, passphrase: bytes = b"") -> str:
    encryption = BestAvailableEncryption(passphrase) if passphrase else NoEncryption()
    path.touch(0o600)
    path.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption))
    return str(path)


@pytest.mark.parametrize("mfa_registers", [True, False])
@pytest.mark.parametrize("verb", ["unlock", "repair"])
def test_an_unlocked_approver_gets_mfa_and_the_registration_back(world, verb, mfa_registers):
    world.cluster.mfa_registers = mfa_registers
    world.edit("bob", HSMS[:1], failures=5)
    ran = world.change("user", verb, "bob")
    assert ran.code == ExitCode.OK, ran.err
    assert "without bob, no approver is to spare" in ran.err
    assert world.user("bob").healthy
    assert world.user("bob").mfa == "enabled"
    assert world.user("bob").approves
    assert world.cluster.attempts.count("bob") == (1 if mfa_registers else 2)  # the last tests the password


@pytest.mark.parametrize("name", ["admin", "bob"])
def test_an_approver_with_a_new_password_is_registered_again(world, name, tmp_path):
    ran = world.change("user", "change-password", name, "--sink", f"file:{tmp_path}/new")
    assert ran.code == ExitCode.OK, ran.err
    assert world.user(name).approves


@pytest.mark.parametrize("key", ["", "/no/such/key.pem"], ids=["not named", "lost"])
def test_without_the_key_the_next_step_is_to_register_again(world, key, tmp_path):
    world.admin_keys["bob"] = key
    ran = world.change("user", "change-password", "bob", "--sink", f"file:{tmp_path}/new")
    assert "bob must register as an approver again afterwards" in ran.err
    assert "next: hsmctl quorum register bob --key FILE" in ran.out


def test_without_the_key_an_unlock_leads_to_enrolling_again(world):
    del world.admin_keys["bob"]
    world.edit("bob", failures=5)
    ran = world.change("user", "unlock", "bob")
    assert "bob must enable MFA again afterwards" in ran.err
    assert "next: hsmctl user mfa enrol bob --key FILE" in ran.out


def test_removing_mfa_registers_no_key_again(world):
    ran = world.change("user", "mfa", "remove", "bob")
    assert not world.user("bob").approves
    assert "next: hsmctl quorum register bob --key FILE" in ran.out


def test_the_repair_of_a_missing_approver_counts_the_others_and_leads_on(world):
    del world.cluster.users[HSMS[0]]["bob"]
    ran = world.change("user", "repair", "bob", "-o", "wide")
    assert "without bob, the quorum of 2 has 2 approvers" in ran.err
    assert "next: hsmctl user repair bob" in ran.out
    assert world.change("user", "repair", "bob").code == ExitCode.OK
    assert world.user("bob").approves


def test_the_spare_approver_can_be_deleted_but_no_other(world):
    assert world.change("user", "delete", "bob", "--confirm", CLUSTER[-6:]).code == ExitCode.OK
    refused = world.change("user", "delete", "alice", "--confirm", CLUSTER[-6:])
    assert refused.code == ExitCode.CONFLICT
    assert "hsmctl user create NAME --role admin" in refused.err


@pytest.mark.parametrize("mfa_registers", [True, False])
def test_an_approver_who_enrols_stays_an_approver(world, mfa_registers):
    world.cluster.mfa_registers = mfa_registers
    world.edit("bob", mfa=False)
    assert world.change("user", "mfa", "enrol", "bob", "--key", str(world.key)).code == ExitCode.OK
    assert world.user("bob").approves


@pytest.mark.parametrize("known_from", ["setting", "journal"])
def test_an_approver_cannot_enrol_a_second_key(world, second_key, known_from):
    world.edit("bob", mfa=False)
    if known_from == "journal":
        del world.admin_keys["bob"]
        assert world.run("quorum", "register", "bob", "--key", str(world.key)).code == ExitCode.OK
    ran = world.change("user", "mfa", "enrol", "bob", "--key", written(second_key, world.folder / "second.pem"))
    assert ran.code == ExitCode.CONFLICT
    assert "CloudHSM uses one key for MFA and approvals" in ran.err
    assert not world.user("bob").mfa


def test_an_admin_with_mfa_cannot_register_a_second_key(world, second_key):
    ran = world.run("quorum", "register", "bob", "--key", written(second_key, world.folder / "second.pem"))
    assert ran.code == ExitCode.CONFLICT
    assert "hsmctl user mfa enrol bob" in ran.err
    assert world.cluster.attempts == []


def test_an_admin_with_mfa_logs_in_with_the_key_that_is_registered(world):
    world.admin_keys.clear()
    ran = world.run("quorum", "register", "bob", "--key", str(world.key))
    assert ran.code == ExitCode.OK
    assert f"config set admin_keys.bob {world.key}" in ran.err


@pytest.mark.parametrize(
    ("key", "says"), [("", "config set admin_keys.admin FILE"), ("/no/such/key.pem", "No such file or directory")]
)
def test_a_plan_is_refused_without_the_key_for_its_login(world, key, says):
    world.admin_keys["admin"] = key
    ran = world.change("user", "create", "carol", "--role", "admin", "--dry-run")
    assert ran.code == ExitCode.CONFLICT
    assert says in ran.out


def test_a_plan_is_refused_if_its_admin_is_locked(world):
    world.edit("admin", failures=5)
    ran = world.change("user", "unlock", "admin", "--dry-run")
    assert ran.code == ExitCode.CONFLICT
    assert "--admin alice" in ran.out


def test_a_plan_doubts_a_key_that_this_machine_did_not_register(world, second_key):
    world.run("quorum", "register", "admin", "--key", str(world.key))
    world.admin_keys["admin"] = written(second_key, world.folder / "second.pem")
    ran = world.change("user", "create", "carol", "--role", "admin", "--dry-run")
    assert ran.code == ExitCode.OK
    assert "is not the key that was last registered" in ran.out


def test_a_dry_run_asks_for_no_passphrase(world, second_key):
    world.admin_keys["admin"] = written(second_key, world.folder / "second.pem", b"not the one that is typed")
    assert world.change("user", "create", "carol", "--role", "admin", "--dry-run").code == ExitCode.OK


def test_the_key_of_an_admin_without_mfa_is_not_opened(world):
    world.edit("admin", mfa=False)
    world.admin_keys["admin"] = "/no/such/key.pem"
    assert world.change("user", "create", "carol", "--role", "admin").code == ExitCode.OK
