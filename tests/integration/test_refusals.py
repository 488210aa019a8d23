"""What an integration cannot work with is refused with its cause, before anything on the host has changed."""

from dataclasses import replace

import pytest
from support.integration.service_world import BARE

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.integration.rules.host import HostFile, ServiceState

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
        ("integration guide vault --crypto-user 'a;b'", "--crypto-user"),
        ("integration guide vault --key 'a\"b'", "key label"),
    ],
)
def test_an_incomplete_or_unusable_option_is_named(world, line, cause):
    assert cause in refusal(world, line, ExitCode.USAGE)


def test_an_empty_certificate_file_is_named(world):
    (world.folder / "empty.pem").write_text("")
    assert "empty.pem: the file is empty" in refusal(world, f"{SITE} --key tls --cert empty.pem", ExitCode.USAGE)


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
    world.do("key rename moved-ec elsewhere")
    assert "the key moved-ec is missing" in refusal(world, "integration apply moved --listen 8443", ExitCode.CONFLICT)
