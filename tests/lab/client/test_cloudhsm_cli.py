"""Proves that the emulated cloudhsm-cli has the syntax, the answers and the peculiarities of the real one."""

import json
import stat
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from support.lab.emulated_cli import ADMIN, PASSWORD, CliLab, public_pem, sign_tokens

from hsmctl.lab.client.cloudhsm_cli import HANDLERS
from hsmctl.lab.client.command_parser import UsageMessage, parse
from hsmctl.lab.client.command_table import COMMANDS
from hsmctl.lab.client.configuration_file import Installation, write
from hsmctl.lab.hsm.key_attributes import attributes
from hsmctl.lab.hsm.object_file import (
    CKA_CLASS,
    CKA_KEY_TYPE,
    CKO_PUBLIC_KEY,
    Attribute,
    AttributeEncoding,
    StoredObject,
)
from hsmctl.lab.hsm.user import MAX_FAILURES, UserRole

pytestmark = pytest.mark.extended

BOB = ("--username", "bob", "--role", "crypto-user")


@pytest.fixture
def lab(tmp_path: Path) -> CliLab:
    """Two activated HSMs."""
    made = CliLab(tmp_path)
    made.add("10.0.1.10", "10.0.2.10")
    return made


def test_every_command_is_handled() -> None:
    assert {" ".join(path) for path in COMMANDS} == set(HANDLERS)


@pytest.mark.parametrize(
    ("words", "says"),
    [
        ("user", "requires a subcommand"),
        ("user info", "unrecognized subcommand 'info'"),
        ("user create --username bob", "--role <ROLE>"),
        ("user create --username bob --role co", r"\[possible values: crypto-user, admin\]"),
        ("user list --verbose", "unexpected argument '--verbose'"),
        ("user create --username", "a value is required"),
        ("login --username a --role admin user list", "unexpected argument 'user'"),
    ],
)
def test_unknown_commands_get_the_errors_of_clap(words: str, says: str) -> None:
    with pytest.raises(UsageMessage, match=says):
        parse(words.split())


def test_options_are_taken_in_both_spellings() -> None:
    asked = parse(["user", "create", "--username=bob", "--role", "admin", "--password=a=b"])
    assert (asked.text("username"), asked.text("role"), asked.text("password")) == ("bob", "admin", "a=b")


def test_an_unconfigured_client_prints_an_error_without_json(tmp_path: Path) -> None:
    ran = CliLab(tmp_path).run("user", "list")
    assert (ran.code, ran.out) == (1, "")
    assert ran.err == 'Error: "Config key hostname has invalid value %%HSM_IP_ADDRESS%%"\n'


def test_unreachable_hsms_are_an_error_only_if_all_are(lab: CliLab) -> None:
    lab.down = {"10.0.1.10"}
    assert len(lab.run("cluster", "hsm-info", env={}).data["hsms"]) == 1
    lab.down = set(lab.hsms)
    assert lab.run("cluster", "hsm-info", env={}).err == 'Error: "HSM is disconnected"\n'


def test_several_clusters_need_a_choice(lab: CliLab) -> None:
    path = lab.installation.configuration("cli")
    document = json.loads(path.read_text())
    write(path, {"clusters": document["clusters"] * 2})
    assert "multiple clusters provided in configuration file" in lab.run("user", "list").err


def test_a_referenced_file_that_is_missing_is_named(lab: CliLab) -> None:
    lab.configure(*lab.hsms, client_cert_hsm_tls_path="/nowhere.pem")
    assert "Could not read configuration-referenced file client_cert_hsm_tls_path" in lab.run("user", "list").err


def test_activation_prompts_twice_before_the_json_and_answers_a_string(tmp_path: Path) -> None:
    lab = CliLab(tmp_path)
    lab.add("10.0.1.10", activated=False)
    assert lab.user("admin")["role"] == "unactivated-admin"
    ran = lab.run("cluster", "activate", typed=f"{PASSWORD}\n{PASSWORD}\n", env={})
    assert ran.out.startswith("Enter password:\nConfirm password:\n{")
    assert ran.data == "Cluster activation successful"
    assert (lab.user("admin")["role"], lab.user("app_user")["role"]) == ("admin", "internal(APPLIANCE_USER)")
    assert lab.run("cluster", "activate", "--password", PASSWORD, env={}).code == 1
    assert lab.events("10.0.1.10") == [{"event": "activated"}]


def test_two_passwords_that_differ_change_nothing(lab: CliLab) -> None:
    ran = lab.run("user", "create", *BOB, typed="password1\npassword2\n")
    assert ran.code == 1
    assert all(hsm.users.get("bob") is None for hsm in lab.hsms.values())


def test_flags_are_strings_and_names_lower_case(lab: CliLab) -> None:
    lab.run("user", "create", "--username", "BOB", "--role", "crypto-user", "--password", PASSWORD)
    assert lab.user("bob") == {
        "username": "bob",
        "role": "crypto-user",
        "locked": "false",
        "mfa": [],
        "quorum": [],
        "cluster-coverage": "full",
    }


def test_a_hsm_that_is_down_misses_a_user_and_the_same_command_repairs_it(lab: CliLab) -> None:
    lab.down = {"10.0.2.10"}
    assert lab.run("user", "create", *BOB, "--password", PASSWORD).code == 0
    lab.down.clear()
    assert lab.user("bob")["cluster-coverage"] == "inconsistent"
    assert lab.run("user", "create", *BOB, "--password", PASSWORD).code == 0
    assert lab.user("bob")["cluster-coverage"] == "full"
    again = lab.run("user", "create", *BOB, "--password", PASSWORD)
    assert (again.code, again.data) == (1, "User bob already exists")


@pytest.mark.parametrize(
    ("change", "member", "shown"),
    [
        ({"role": UserRole.ADMIN}, "role", "inconsistent"),
        ({"failures": MAX_FAILURES}, "locked", "inconsistent"),
        ({"mfa": True}, "mfa", [{"strategy": "token-sign", "status": "inconsistent"}]),
        ({"quorum": True}, "quorum", [{"strategy": "token-sign", "status": "inconsistent"}]),
    ],
)
def test_hsms_that_disagree_about_a_user_show_as_inconsistent(
    lab: CliLab, change: dict[str, object], member: str, shown: object
) -> None:
    lab.run("user", "create", *BOB, "--password", PASSWORD)
    users = lab.hsms["10.0.2.10"].users
    users.store(replace(users.require("bob"), **change))  # type: ignore[arg-type]
    assert lab.user("bob")[member] == shown


def test_changing_a_user_an_hsm_misses_fails_and_deleting_it_does_not(lab: CliLab) -> None:
    lab.run("user", "create", *BOB, "--password", PASSWORD)
    lab.hsms["10.0.2.10"].users.remove("bob")
    assert lab.run("user", "change-password", *BOB, "--password", PASSWORD).data == "Specified user does not exist"
    assert lab.run("user", "delete", *BOB).code == 0
    assert lab.run("user", "delete", *BOB).data == "Specified user does not exist"


def test_a_user_who_owns_keys_or_is_logged_in_is_not_deleted(lab: CliLab) -> None:
    lab.run("user", "create", *BOB, "--password", PASSWORD)
    lab.nodes["10.0.1.10"].owned["bob"] = 1
    assert "owns keys" in lab.run("user", "delete", *BOB).data


def test_a_wrong_password_costs_one_attempt_on_one_hsm(lab: CliLab) -> None:
    ran = lab.run("user", "delete", *BOB, env={**ADMIN, "CLOUDHSM_PIN": "admin:wrong wrong"})
    assert ran.code == 1
    assert sorted(hsm.users.require("admin").failures for hsm in lab.hsms.values()) == [0, 1]


def test_changing_the_password_unlocks(lab: CliLab) -> None:
    lab.run("user", "create", *BOB, "--password", PASSWORD)
    for hsm in lab.hsms.values():
        hsm.users.store(replace(hsm.users.require("bob"), failures=MAX_FAILURES))
    assert lab.user("bob")["locked"] == "true"
    lab.run("user", "change-password", *BOB, "--password", PASSWORD)
    assert lab.user("bob")["locked"] == "false"


def test_changing_users_needs_a_login(lab: CliLab) -> None:
    assert lab.run("user", "delete", *BOB, env={}).code == 1


def test_an_interactive_session_continues_after_a_failed_command(lab: CliLab) -> None:
    ran = lab.run("interactive", typed="user delete --username x --role admin\n\nuser frob\nuser list\nquit\n", env={})
    assert [envelope["error_code"] for envelope in ran.envelopes] == [1, 0]
    assert ran.out.startswith("aws-cloudhsm > {")
    assert "unrecognized subcommand 'frob'" in ran.err
    assert ran.code == 0


def test_a_line_that_ends_with_a_backslash_is_continued(lab: CliLab) -> None:
    seen = lab.typed("user \\", "  list \\", "", "quorum token-sign list-quorum-values")
    assert [sorted(each["data"]) for each in seen] == [["users"], ["cluster", "quorum", "user"]]


def test_the_version_is_printed_and_older_ones_leave_members_out(lab: CliLab) -> None:
    assert lab.run("--version", env={}).out == "cloudhsm-cli 5.18.1\n"
    (lab.installation.etc / "lab.json").write_text('{"version": "5.7.0"}')
    assert lab.run("--version", env={}).out == "cloudhsm-cli 5.7.0\n"
    assert "quorum" not in lab.user("admin")


def test_a_session_logs_in_once_and_out(lab: CliLab) -> None:
    login = f"login --username ADMIN --role admin --password '{PASSWORD}'"
    answers = lab.typed(login, login, "logout", "user delete --username bob --role admin")
    assert [each["error_code"] for each in answers] == [0, 1, 0, 1]
    assert answers[0]["data"] == {"username": "admin", "role": "admin"}
    assert answers[2]["data"] == "Logout successful"


def test_a_second_factor_is_enrolled_asked_for_and_removed(lab: CliLab, tmp_path: Path) -> None:
    key, file = rsa.generate_private_key(65537, 2048), tmp_path / "mfa.json"
    pem = public_pem(tmp_path / "key.pem", key)
    lab.run("user", "create", *BOB, "--password", PASSWORD)
    enrol = ("user", "change-mfa", "token-sign", *BOB, "--change-password", PASSWORD)
    signs = {"": lambda: sign_tokens(file, key)}

    assert "signature" in lab.run(*enrol, "--token", str(file), typed=f"\n{pem}\n").data
    assert lab.run(*enrol, "--token", str(file), typed=f"\n{pem}\n", before=signs).envelopes[0]["error_code"] == 0
    assert lab.user("bob")["mfa"] == [{"strategy": "token-sign", "status": "enabled"}]

    login = ("login", *BOB, "--password", PASSWORD)
    assert lab.run(*login).code == 1
    assert lab.run(*login, "mfa-token-sign", "--token", str(file), typed="\n", before=signs).code == 0
    lab.run(*enrol, "--deregister")
    assert (lab.user("bob")["mfa"], lab.run(*login).code) == ([], 0)


def test_help_names_every_command_and_its_options(lab: CliLab) -> None:
    assert "quorum token-sign set-quorum-value" in lab.run("help").out
    assert "--deregister-mfa" in lab.run("help", "user", "change-password").out
    assert lab.run("help", "nonsense").code == 2


def test_the_installation_is_laid_out_like_the_real_one(lab: CliLab) -> None:
    installation: Installation = lab.installation
    names = {path.relative_to(installation.root).as_posix() for path in installation.root.rglob("*") if path.is_file()}
    assert names == {
        "lib/libcloudhsm_pkcs11.so",
        "bin/cloudhsm-cli",
        "bin/configure-cli",
        "bin/configure-pkcs11",
        "etc/cloudhsm-cli.cfg",
        "etc/cloudhsm-pkcs11.cfg",
    }
    assert (installation.bin / "cloudhsm-cli").stat().st_mode & stat.S_IXUSR


def test_keys_of_unknown_types_are_listed() -> None:
    numbers = {CKA_CLASS: CKO_PUBLIC_KEY, CKA_KEY_TYPE: 0x40}
    stored = StoredObject(
        1, {name: Attribute(AttributeEncoding.ULONG, value.to_bytes(8)) for name, value in numbers.items()}
    )
    shown = attributes(stored, bytes(32))
    assert shown["key-type"] == "other"
    assert shown["class"] == "public-key"
    assert "check-value" not in shown
