"""Tests `config` and `doctor`: paths, errors with their next step, and no secrets in the output."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import HSMS, World, aws_context, customer_ca, lab_context

from hsmctl.app.commands import config
from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.private_files import write_private
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.check import find_problems
from hsmctl.base.settings.loader import read


def test_path_is_printed_without_a_file(tmp_path: Path) -> None:
    assert hsmctl(World(), "config", "path", folder=tmp_path).out == f"{tmp_path / 'config.toml'}\n"


def test_init_writes_a_private_example_once(tmp_path: Path) -> None:
    first = hsmctl(World(), "config", "init", folder=tmp_path)
    written = tmp_path / "config.toml"

    assert first.code == ExitCode.OK
    assert written.stat().st_mode & 0o777 == 0o600
    assert read(written) == {}
    written.write_text("# mine\n")
    assert hsmctl(World(), "config", "init", folder=tmp_path).code == ExitCode.CONFLICT
    assert written.read_text() == "# mine\n"


def test_the_uncommented_example_is_a_valid_configuration(tmp_path: Path) -> None:
    lines = (line.removeprefix("# ") for line in config.EXAMPLE.splitlines()[1:])
    live = tmp_path / "config.toml"
    live.write_text("\n".join(line for line in lines if line != "#" and not line.lstrip().startswith("#")))

    prod = read(live)["prod"]
    assert (prod.account_id, prod.tokens[0].name, str(prod.price_per_hour)) == ("111122223333", "onprem-1", "1.60")


def test_check_names_the_file_and_the_key(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text('[context.prod]\nregoin = "eu-central-1"\n')
    ran = hsmctl(World(), "config", "check", folder=tmp_path)

    assert ran.code == ExitCode.USAGE
    assert ran.err.splitlines() == [
        f"hsmctl: {tmp_path}/config.toml, line 2: context.prod.regoin: unknown key",
        "hint: did you mean region?",
    ]


def test_check_of_a_valid_file_lists_its_contexts(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text("[context.prod]\n[context.stage]\n")
    ran = hsmctl(World(), "config", "check", folder=tmp_path)
    assert (ran.code, ran.out.splitlines()[1]) == (ExitCode.OK, "  contexts: prod, stage")


PROBLEMS = {
    'region = "Frankfurt"': "context.prod.region: 'Frankfurt' is not an AWS region",
    'region = "eu-centrl-1"': "context.prod.region: 'eu-centrl-1' is not",
    'region = "eu-west-1"\nsubnets = { eu-west-2a = "subnet-1" }': "subnets.eu-west-2a: this AZ is not in",
    'region = "eu-central-1 "': "context.prod.region: 'eu-central-1 ' is not",
    'profile = "nobody"': "context.prod.profile: there is no AWS profile 'nobody'",
    'endpoint_url = "http://127.0.0.1:1"': "context.prod.endpoint_url: only the lab may use localhost",
    'customer_ca = "nowhere.crt"': "context.prod.customer_ca: there is no file",
    'clusters = ["prod"]': "context.prod.clusters[0]: 'prod' is not a cluster ID",
    'password = { file = "pin" }': "context.prod.password: ",
    'customer_ca = "config.toml"': "has no PEM certificate",
    'password = { file = "pin with blank" }': "begins or ends with whitespace",
    'password = { command = ["no-such-program"] }': "context.prod.password: there is no program no-such-program",
    '[[context.prod.clients]]\nname = "a"\nsource = "10.0.0.256"': "line 4: context.prod.clients[0].source: ",
    '[[context.prod.tokens]]\nname = "a"\nmodule = "/no.so"': "context.prod.tokens[0].module: there is no file /no.so",
    '[[context.prod.tokens]]\nname = "a"\nmodule = "/bin/sh"\nuser = "ops"': "tokens[0].user: only CloudHSM has users",
    f'[[context.prod.tokens]]\nname = "a"\nmodule = "{__file__}"': "not a PKCS#11 library",
    '[ui]\ntheme = "hsmctl-blue"': "ui.theme: ",
    '[ui.keys]\nnonsense = "f5"': "ui.keys: ",
}


@pytest.mark.parametrize(("text", "said"), PROBLEMS.items(), ids=PROBLEMS)
def test_check_finds_what_would_fail_later(tmp_path: Path, text: str, said: str) -> None:
    write_private(tmp_path / "pin with blank", b"123456 \n")
    (tmp_path / "config.toml").write_text(f"[context.prod]\n{text}\n")
    ran = hsmctl(World(), "config", "check", folder=tmp_path, environ={"HOME": str(tmp_path)})
    assert ran.code == ExitCode.NO, ran.out + ran.err
    assert said in ran.out, ran.out + ran.err
    assert "has 1 problem\n" in ran.out


@pytest.mark.parametrize(
    ("name", "value", "says"),
    [
        ("HSMCTL_CONTEXT", "prdo", "there is no context prdo\n  next: did you mean prod?"),
        ("HSMCTL_CONTXT", "prod", "hsmctl does not read this variable\n  next: did you mean HSMCTL_CONTEXT?"),
        ("HSMCTL_CONFIG", "/no/file", "there is no file /no/file\n  next: hsmctl config init"),
    ],
)
def test_check_finds_wrong_variables(tmp_path: Path, name: str, value: str, says: str) -> None:
    (tmp_path / "config.toml").write_text("[context.prod]\n")
    ran = hsmctl(World(), "config", "check", folder=tmp_path, environ={name: value})
    assert ran.code == ExitCode.NO, ran.out
    assert f"{name}: {says}\n" in ran.out, ran.out


def test_check_of_a_complete_context_finds_nothing(tmp_path: Path) -> None:
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws" / "config").write_text("[profile prod]\nregion = x\n")
    write_private(tmp_path / "pin", b"123456")
    (tmp_path / "config.toml").write_text(
        '[context.prod]\nregion = "us-gov-west-1"\nprofile = "prod"\nclusters = ["cluster-a2b3c4d5e6f"]\n'
        'password = { file = "pin" }\n[[context.prod.clients]]\nname = "a"\nsource = "10.1.2.3/16"\n'
        '[[context.prod.clients]]\nname = "b"\nsource = "i-0a1b2c3d4e5f60718"\n[ui]\ntheme = "hsmctl-contrast"\n'
    )
    ran = hsmctl(World(), "config", "check", folder=tmp_path, environ={"HOME": str(tmp_path)})
    assert ran.code == ExitCode.OK, ran.out
    assert "no errors" in ran.out, ran.out


def test_check_reports_that_the_named_file_is_missing(tmp_path: Path) -> None:
    assert hsmctl(World(), "config", "check", folder=tmp_path).code == ExitCode.NO


def test_show_prints_the_source_of_a_secret_but_not_the_arguments_of_its_command() -> None:
    context = replace(lab_context(), password=Source(SourceKind.COMMAND, ("vault", "--token", "hunter2")))
    ran = hsmctl(World(), "config", "show", context=context)

    assert "password command vault" in [" ".join(line.split()) for line in ran.out.splitlines()]
    assert "hunter2" not in ran.out


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("# mine\n[context.prod]\n", 'default_context = "prod"\n# mine\n[context.prod]\n'),
        (
            '# default_context = "x" # y\n[context.prod]\n',
            'default_context = "prod"\n# default_context = "x" # y\n[context.prod]\n',
        ),
        (
            "ui = {}\r\ndefault_context = 'old' # why\r\n[context.old]\r\n[context.prod]\r\n",
            'ui = {}\r\ndefault_context = "prod" # why\r\n[context.old]\r\n[context.prod]\r\n',
        ),
        ("\ufeff# mine\r\n[context.prod]\r\n", 'default_context = "prod"\r\n# mine\r\n[context.prod]\r\n'),
    ],
)
def test_use_context_changes_one_line_of_the_file(tmp_path: Path, before: str, after: str) -> None:
    path, link = tmp_path / "real.toml", tmp_path / "config.toml"
    path.write_bytes(before.encode())
    path.chmod(0o640)
    link.symlink_to(path)
    ran = hsmctl(World(), "config", "use-context", "prod", folder=tmp_path, environ={"HSMCTL_CONTEXT": "old"})

    assert (ran.code, ran.out) == (ExitCode.OK, "the default context is prod\n")
    assert "still uses old" in ran.err
    assert (path.read_bytes().decode(), path.stat().st_mode & 0o777, link.is_symlink()) == (after, 0o640, True)


@pytest.mark.parametrize(
    ("text", "name", "code"),
    [
        ("[context.prod]", "prdo", ExitCode.USAGE),
        ("[context.prod]", "lab", ExitCode.USAGE),
    ],
)
def test_use_context_leaves_the_file_alone_when_it_refuses(tmp_path: Path, text: str, name: str, code: int) -> None:
    (tmp_path / "config.toml").write_text(text)
    assert hsmctl(World(), "config", "use-context", name, folder=tmp_path).code == code
    assert (tmp_path / "config.toml").read_text() == text


def test_doctor_finds_no_problem_in_a_complete_installation(tmp_path: Path) -> None:
    ran = hsmctl(World(), "doctor", "-o", "wide", folder=tmp_path / "state")
    assert ran.code == ExitCode.OK
    assert [line.split()[2] for line in ran.out.splitlines()[1:] if "next: " not in line] == [
        "python",
        "softhsm",
        "extra",
        "configuration",
        "state",
        "context",
        "lab",
    ]


def test_doctor_exits_1_and_names_the_next_step(tmp_path: Path) -> None:
    world = World()
    world.aws.error = Denied("AWS", "the credentials expired", "aws sso login")
    world.lab.dead.add(HSMS[0])
    tmp_path.chmod(0o755)
    ran = hsmctl(world, "doctor", "-o", "json", folder=tmp_path, environ={"HSMCTL_SOFTHSM": "/nowhere.so"})

    assert ran.code == ExitCode.NO
    found = {each["what"]: (each["level"], each["next_step"]) for each in ran.document["data"]}
    assert found["softhsm"] == ("warn", "correct HSMCTL_SOFTHSM, or unset it")
    assert found["state folder"] == ("bad", f"chmod 700 {tmp_path}")
    assert found["context"] == ("bad", "aws sso login")
    assert found["lab"] == ("bad", "hsmctl lab up")


def test_doctor_reports_a_configuration_that_is_invalid_or_writable_by_others(tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.touch(mode=0o600)
    assert "configuration" not in hsmctl(World(), "doctor", "-o", "name", folder=tmp_path).out.splitlines()
    path.chmod(0o666)
    assert "configuration" in hsmctl(World(), "doctor", "-o", "name", folder=tmp_path).out.splitlines()
    path.chmod(0o600)
    path.write_text("[context.prod]\nregoin = 1\n")
    assert "configuration" in hsmctl(World(), "doctor", "-o", "name", folder=tmp_path).out.splitlines()


def test_files_that_cluster_up_writes_are_notes_only_before_a_cluster_is_created(tmp_path: Path) -> None:
    unwritten = Source(SourceKind.FILE, (str(tmp_path / "app"),))
    context = replace(aws_context(), customer_ca=tmp_path / "ca.crt", password=unwritten)
    creating = replace(context, subnets={"eu-central-1a": "subnet-0a"})

    def errors(context) -> list[str]:
        return [problem.key for problem in find_problems(context, {}) if not problem.is_note]

    assert errors(creating) == []
    assert errors(context) == ["customer_ca", "password"]
    (tmp_path / "ca.crt").write_text(customer_ca())
    assert errors(creating) == ["password"]


def test_doctor_fails_on_a_password_that_cannot_be_read(tmp_path: Path) -> None:
    context = replace(aws_context(), passwords={"admin": Source(SourceKind.FILE, (str(tmp_path / "admin.pin"),))})
    ran = hsmctl(World(), "doctor", "--no-assumptions", context=context, folder=tmp_path / "state")
    assert ran.code == ExitCode.NO
    assert "that of admin cannot be read" in ran.out
    write_private(tmp_path / "admin.pin", b"a password")
    assert hsmctl(World(), "doctor", "--no-assumptions", context=context, folder=tmp_path / "state").code == 0
