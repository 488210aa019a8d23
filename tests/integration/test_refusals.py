"""What an integration cannot work with is refused with its cause, before anything on the host has changed."""

import os
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from support.integration.service_world import BARE
from support.token.softhsm_token import PASSWORD, USER
from support.world import ACCOUNT, CLUSTER, lab_context, three_hsms

from hsmctl.base.errors import Denied, DeviceError, ExitCode, Unreachable
from hsmctl.base.settings import Context
from hsmctl.integration.rules.host import HostFile, ServiceState
from hsmctl.token.rules.key import KeyKind, KeySpec
from hsmctl.token.rules.key_purpose import Purpose, attributes_for

SITE = "integration apply web --product nginx --server-name a.test"
APPLY = f"{SITE} --generate ec --self-signed"
ORACLE = "integration apply tde --product oracle"


def refusal(world, line, code):
    files = dict(world.host.files)
    error = world.do(line, code).err
    assert world.host.files == files
    return error


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("integration apply web --generate ec --self-signed", "requires --product"),
        ("integration apply web --product nginx --generate ec --self-signed", "web has no server name"),
        (f"{SITE} --self-signed", "web has no key"),
        (f"{SITE} --generate ec", "no certificate source was given"),
        ("integration apply signer --product java --generate ec --self-signed", "no service account given"),
        ("integration apply signer --product java --user build --generate ec --ca-key ca", "only server certificates"),
        (f"{APPLY} --ca-cert ca.pem", "they apply only to a CA key"),
        (APPLY.replace("apply web", "apply ../web"), "name '../web'"),
        ("integration guide vault --crypto-user 'a;b'", "--crypto-user"),
        ("integration guide vault --key 'a\"b'", "key label"),
    ],
)
def test_an_incomplete_or_unusable_option_is_named(world, line, cause):
    assert cause in refusal(world, line, ExitCode.USAGE)


def test_an_empty_certificate_file_is_named(world):
    (world.folder / "empty.pem").write_text("")
    assert "empty.pem: the file is empty" in refusal(world, f"{SITE} --key tls --cert empty.pem", ExitCode.USAGE)


def test_an_empty_certificate_on_standard_input_is_named(world, monkeypatch):
    with Path(os.devnull).open() as nothing:
        monkeypatch.setattr(sys, "stdin", nothing)
        assert "the file is empty" in refusal(world, f"{SITE} --key tls --cert -", ExitCode.USAGE)


def test_a_client_that_cannot_be_read_is_no_healthy_one(world):
    world.as_cloudhsm()
    world.do(f"{SITE} --key tls --self-signed --crypto-user {USER}")
    world.clients.errors["app1"] = Unreachable("no answer from app1")
    assert world.problems()["cluster"].startswith("unknown: ")


@pytest.mark.parametrize("verb", ["show", "check"])
def test_an_unknown_integration_is_no_healthy_one(world, verb):
    assert "no integration web" in refusal(world, f"integration {verb} web", ExitCode.CONFLICT)


def test_a_listing_that_reads_no_host_is_not_empty(world):
    world.host.connections = 0
    assert "no answer from app1" in refusal(world, "integration list", ExitCode.UNKNOWN)


@pytest.mark.parametrize(
    ("names", "code", "cause"),
    [((), ExitCode.CONFLICT, "no client host"), (("app1", "app2"), ExitCode.USAGE, "cannot choose a host")],
)
def test_a_host_is_not_guessed(world, names, code, cause):
    world.host.names = lambda: names
    assert cause in refusal(world, APPLY, code)


@pytest.mark.parametrize("line", ["apply web --listen 8443", "remove web --confirm p1-web", "check web"])
def test_the_files_of_a_service_need_root(world, line):
    def refuse():
        raise Denied("not root on app1")

    world.do(APPLY)
    world.host.check_root = refuse
    ran = world.run("integration", *line.split())
    assert "not root on app1" in ran.out + ran.err


def test_a_product_that_is_not_installed_is_named(world):
    del world.host.files["/etc/nginx/nginx.conf"]
    assert "nginx is not installed" in refusal(world, APPLY, ExitCode.CONFLICT)


def test_a_service_that_systemd_lacks_is_named(world):
    world.host.state = ServiceState()
    assert "no service nginx" in refusal(world, APPLY, ExitCode.CONFLICT)


@pytest.mark.parametrize("oratab", ["", "A:/u01/a:Y\nB:/u01/b:Y\n"])
def test_the_home_of_oracle_is_not_guessed(world, oratab):
    world.host.files["/etc/oratab"] = HostFile(oratab)
    assert "cannot choose ORACLE_HOME" in refusal(world, ORACLE, ExitCode.USAGE)


def test_tomcat_gets_no_connector_outside_a_service(world):
    path = "/etc/tomcat10/server.xml"
    world.host.files[path] = replace(BARE[path], content="<Server>\n</Server>\n")
    assert "no place for its lines" in refusal(world, APPLY.replace("nginx", "tomcat"), ExitCode.CONFLICT)


@pytest.mark.parametrize("option", ["--product apache", "--unit other", "--home /srv/nginx"])
def test_an_integration_keeps_its_product_service_and_folder(world, option):
    world.do(APPLY)
    assert "cannot be changed" in refusal(world, f"integration apply web {option}", ExitCode.CONFLICT)


def test_two_integrations_do_not_share_a_port(world):
    world.do(APPLY)
    second = "integration apply shop --product apache --server-name b.test --generate ec --self-signed"
    assert "port 443 is in use" in refusal(world, second, ExitCode.CONFLICT)


def test_a_key_of_another_type_is_not_taken_for_the_generated_one(world):
    world.do("key generate RSA --label mixed-ec --for tls")
    assert "that key is RSA" in refusal(world, APPLY.replace("apply web", "apply mixed"), ExitCode.CONFLICT)


def test_a_key_that_the_library_cannot_use_is_refused(world):
    world.do("key generate Ed25519 --label edwards --for sign")
    assert "cannot use the key edwards" in refusal(world, f"{SITE} --key edwards --self-signed", ExitCode.CONFLICT)


def test_a_label_that_would_break_a_configuration_is_refused(world):
    world.do("key generate EC --label 'a\"b' --for tls")
    assert "key label" in refusal(world, f"{SITE} --key 'a\"b' --self-signed", ExitCode.USAGE)


def test_a_key_that_was_renamed_is_missed(world):
    world.do(APPLY.replace("apply web", "apply moved"))
    world.do("key rename moved-ec elsewhere --allow-break test")
    assert "the key moved-ec is missing" in refusal(world, "integration apply moved --listen 8443", ExitCode.CONFLICT)


def test_a_key_without_an_id_is_refused_for_java(world):
    attributes = attributes_for(KeyKind.EC, Purpose.TLS, {})
    world.real["alpha"].generate(
        KeySpec(kind=KeyKind.EC, size="P-256", label=b"bare", key_id=b"", attributes=attributes)
    )
    line = "integration apply signer --product java --user build --key bare --self-signed"
    assert "it has no id" in refusal(world, line, ExitCode.CONFLICT)


def test_a_key_that_cloudhsm_cli_does_not_list_gets_no_reference(world):
    world.as_cloudhsm()
    world.consoles.cluster.keys = ()
    line = f"{SITE} --key tls --self-signed --crypto-user {USER}"
    assert "cloudhsm-cli lists 0 private keys" in refusal(world, line, ExitCode.CONFLICT)


def test_a_search_that_fails_is_not_taken_for_a_missing_key(world, monkeypatch):
    def fail(*_):
        raise DeviceError("the search failed", ckr="CKR_FUNCTION_FAILED")

    monkeypatch.setattr(world.real["alpha"].objects, "find", fail)
    ran = world.run(*APPLY.split(), "--dry-run")
    assert "the search failed" in ran.err
    assert "create the EC" not in ran.out


@pytest.mark.parametrize(
    ("password", "code", "cause"),
    [
        ("p" * (32 - len(f"{USER}:")), ExitCode.CONFLICT, "the PIN is too long"),
        (f"{USER}:{PASSWORD}", ExitCode.USAGE, "it begins with"),
    ],
    ids=["too long", "with the user"],
)
def test_a_pin_that_would_lock_the_user_is_not_installed(world, tmp_path, password, code, cause):
    password_file = tmp_path / "password"
    password_file.touch(0o600)
    password_file.write_text(password)
    assert cause in refusal(world, f"{APPLY} --library pkcs11-engine --password-file {password_file}", code)


def test_a_token_without_named_users_takes_no_crypto_user(world):
    world.context = replace(world.context, tokens=(replace(world.context.tokens[0], user=""),))
    assert "has one user, without a name" in refusal(world, f"{APPLY} --crypto-user web", ExitCode.USAGE)


def test_an_unknown_token_is_named(world):
    assert "no cluster or token beta" in refusal(world, f"{APPLY} --on beta", ExitCode.CONFLICT)


def test_a_token_is_not_guessed(world):
    (alpha,) = world.context.tokens
    world.context = replace(world.context, tokens=(alpha, replace(alpha, name="beta")))
    assert "cannot choose a cluster or token" in refusal(world, APPLY, ExitCode.USAGE)


def test_a_context_without_a_way_to_keys_is_named(world):
    world.context = Context(name="empty")
    assert "cannot read keys" in refusal(world, APPLY, ExitCode.USAGE)


def test_a_lab_cluster_without_hsms_is_named(world):
    world.context = lab_context()
    world.plane.held[CLUSTER] = replace(three_hsms(), hsms=())
    assert "no HSM available" in refusal(world, APPLY, ExitCode.CONFLICT)


@pytest.mark.parametrize("line", [APPLY.replace("apply", "plan"), "integration check", "integration guide vault"])
def test_the_credentials_of_another_account_get_no_answer(world, line):
    world.as_cloudhsm()
    world.context = replace(world.context, account_id=ACCOUNT)
    world.aws.account = "999999999999"
    assert f"the context is for {ACCOUNT}" in refusal(world, line, ExitCode.DENIED)
