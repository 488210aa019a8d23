"""Integrations are set up, checked, repaired and removed; a failure leaves the host as it was."""

from dataclasses import replace
from xml.etree import ElementTree

import pytest
from support.integration.service_world import AWS_MODULE, BARE
from support.key.missing_keys import missing, report
from support.screens.stage import staged
from support.token.softhsm_token import PASSWORD, USER
from support.world import CLUSTER, HSMS

from hsmctl.aws.cluster import HsmState
from hsmctl.integration.rules.host import HostFile, ServiceProcess

WEB = "/etc/hsmctl/integrations/web"
SITE = "web --server-name a.test --generate ec --self-signed --product"
APPLY = f"integration apply {SITE} nginx"
REMOVE = "integration remove web --confirm p1-web"
MASTER_KEY = "ORACLE.TDE.HSM.MK.06AB"


@pytest.mark.parametrize("product", ["nginx", "apache", "haproxy", "tomcat", "java --user build"])
def test_a_product_goes_from_bare_to_a_clean_check_and_back(world, product) -> None:
    world.do(f"integration apply {SITE} {product}")
    assert world.problems() == {}
    world.do(REMOVE)
    assert world.host.files == BARE
    world.do("key show 'pkcs11:object=web-ec;type=private'")


def test_the_pin_is_only_in_files_that_one_user_can_read(world) -> None:
    said = [
        world.do(f"integration {line} -o json")
        for line in (f"plan {SITE} tomcat", f"apply {SITE} tomcat", "list", "show web", "check")
    ]
    assert PASSWORD not in f"{said}{world.journal.written}"
    assert {file.mode for file in world.host.files.values() if PASSWORD in file.content} == {0o400}
    connector = ElementTree.fromstring(world.host.files["/etc/tomcat10/server.xml"].content).find("Service/Connector")
    assert connector.find("*/Certificate").get("certificateKeyAlias") == "web-ec"


def test_a_plan_shows_the_lines_and_changes_nothing(world) -> None:
    out = world.do(f"integration plan {SITE} haproxy").out
    assert "-   chroot /var/lib/haproxy" in out
    assert "chroot is disabled" in out
    assert (world.host.files, world.host.ran) == (BARE, [])


@pytest.mark.parametrize(("refused", "restarts"), [("nginx -t", 0), ("systemctl restart nginx", 2), ("handshake", 2)])
def test_a_failure_puts_the_earlier_files_back_and_closes_the_operation(world, refused, restarts) -> None:
    world.host.refuses = refused
    assert "the previous files were restored" in world.do(APPLY, 5).err
    assert (world.host.files, world.host.ran.count("systemctl restart nginx")) == (BARE, restarts)
    assert not world.do("operation list -o name").out


def test_a_failure_does_not_bring_back_a_pin_that_would_lock_the_user(world) -> None:
    world.do(APPLY)
    good = dict(world.host.files)
    world.host.files[f"{WEB}/pin"] = HostFile(f"{USER}:before the change", 0o400)
    world.host.refuses = "handshake"
    world.do("integration apply web --listen 8443", 5)
    assert world.host.files == good


@pytest.mark.parametrize("connections", range(1, 7))
def test_an_operation_is_resumed_after_the_connection_was_lost(world, connections) -> None:
    world.host.connections = connections
    world.do(APPLY, 3)
    world.host.connections = 100
    world.do(f"operation resume {world.do('operation list -o name').out}")
    assert world.problems() == {}


def test_a_renewal_reloads_and_a_new_key_restarts(world) -> None:
    world.do(APPLY)
    assert "reload nginx" in world.do("integration apply web --ca-key ca --ca-cert ca.pem").err
    assert "give --ca-key" in world.do("integration apply web --key tls --self-signed", 5).err
    assert "restart nginx" in world.do("integration apply web --key tls --ca-key ca --ca-cert ca.pem").err
    assert f"{WEB}/ec.crt" not in world.host.files


def test_a_request_goes_out_and_only_its_own_certificate_comes_in(world) -> None:
    apply = APPLY.replace("--self-signed", "")
    world.do(f"{apply} --csr-out requests")
    assert world.host.files == BARE
    assert "belongs to another key" in world.do(f"{apply} --cert ca.pem", 5).err
    world.do("key issue ca requests/web-ec.csr --ca-cert ca.pem --out web.pem")
    assert "is not valid for b.test" in world.do(f"{apply} --cert web.pem --server-name b.test", 5).err
    world.do(f"{apply} --cert ca.pem --cert web.pem")
    assert world.host.served == (world.folder / "web.pem").read_text()


@pytest.mark.parametrize(
    ("path", "change", "what", "words"),
    [
        (
            "/etc/systemd/system/nginx.service.d/hsmctl-web.conf",
            {"content": ""},
            "environment",
            "without the library's environment variables",
        ),
        (
            "/etc/nginx/nginx.conf",
            {"content": "http { include conf.d/*.conf; }\n"},
            "configuration",
            "from its workers",
        ),
        (f"{WEB}/openssl.cnf", {"content": ""}, "OpenSSL", "does not load the HSM library"),
        (f"{WEB}/pin", {"content": f"{USER}:{PASSWORD}\n"}, "PIN", "HSM does not accept the PIN"),
        (f"{WEB}/pin", {"mode": 0o440}, "rights", "other users can read"),
        (f"{WEB}/run", {"owner": "www-data"}, "rights", "other users"),
    ],
)
def test_a_damaged_file_is_named_not_tried_and_repaired(world, path, change, what, words) -> None:
    world.do(APPLY)
    world.host.files[path] = replace(world.host.files[path], **change)
    world.host.ran.clear()
    assert words in world.problems()[what]
    assert world.host.ran == []
    world.do("integration apply web")
    assert world.problems() == {}


def test_a_server_that_was_not_restarted_or_cannot_open_the_library_is_named(world) -> None:
    world.do(APPLY)
    world.host.state = replace(world.host.state, processes=(ServiceProcess(1, has_module=False),))
    world.host.served, world.host.closed = (world.folder / "ca.pem").read_text(), ("/lib/hsm.so",)
    world.clock.sleep(80 * 86_400)
    found = {what: says.partition(":")[0] for what, says in world.problems().items()}
    assert found == {"access": "bad", "service": "bad", "handshake": "bad", "certificate": "warn"}


def test_what_cannot_be_read_is_never_ok(world) -> None:
    world.do("integration check", 3)
    world.host.files[f"{WEB}/integration.json"] = HostFile("{")
    assert (
        "it is not an integration record:" in world.do("integration check -o nagios", 3).out + world.problems()["host"]
    )
    world.host.connections = 0
    assert "no answer from app1" in world.do("integration check web", 3).out


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--server-name 'a.test; include /x'", "a DNS name"),
        ("--listen 70000", "IP:PORT"),
        ("--ca-key ca", "one certificate source"),
        ("--generate ec-p384", "at most one RSA key and one EC key"),
        ("--library cloudhsm-engine", "choose pkcs11-provider or pkcs11-engine"),
        ("--home /srv", "it is for tomcat, oracle"),
    ],
)
def test_an_unusable_option_is_refused_before_any_change(world, options, words) -> None:
    assert words in world.do(f"{APPLY} {options}", 2).err
    assert world.journal.written == []


def test_a_service_has_one_integration(world) -> None:
    world.do(APPLY)
    assert "already has the integration web" in world.do(APPLY.replace("web", "shop"), 5).err


@pytest.mark.parametrize(
    ("product", "lines"),
    [
        ("nginx", ["env CLOUDHSM_PIN;", "env OPENSSL_CONF;", ".include /etc/pki/tls/openssl.cnf", "[cloudhsm_sect]"]),
        ("nginx --library cloudhsm-engine", ["ssl_engine cloudhsm;", f'CLOUDHSM_PIN="{USER}:{PASSWORD}"']),
        ("apache", ["SSLCryptoDevice cloudhsm", "a reference"]),
        ("haproxy", ["ssl-provider cloudhsm", "-----END CERTIFICATE-----\na reference"]),
        ("tomcat", [f'HSM_PASSWORD="{PASSWORD}"', "security.provider.13=com.amazonaws", 'KeystoreType="CLOUDHSM"']),
    ],
)
def test_the_files_for_cloudhsm_have_the_lines_of_the_user_guide(world, product, lines) -> None:
    world.as_cloudhsm()
    world.do(
        f"integration apply web --server-name a.test --key tls --self-signed --product {product} --crypto-user {USER}"
    )
    written = "".join(file.content for file in world.host.files.values())
    assert [line for line in lines if line not in written] == []
    assert world.problems() == {}


def test_a_key_in_use_is_named_in_plans_until_the_integration_is_removed(world) -> None:
    world.do(APPLY)
    assert "web on app1 uses the key web-ec" in world.do("key disable web-ec --dry-run").out
    world.do(REMOVE)
    assert "web on app1" not in world.do("key disable web-ec --dry-run").out


def test_the_master_key_of_oracle_is_followed_from_its_creation_to_its_loss(world) -> None:
    world.as_cloudhsm()
    assert f'set key identified by "{USER}:PASSWORD"' in world.do("integration apply tde --product oracle").err
    assert list(world.problems()) == ["master key"]
    world.do(f"key generate AES --label {MASTER_KEY}")
    world.as_cloudhsm()
    world.consoles.cluster.connected.remove(HSMS[0])
    world.host.files[AWS_MODULE] = HostFile("5.19")
    found = {what: says.partition(":")[0] for what, says in world.problems().items()}
    assert found == {"coverage": "unknown", "backup": "unknown", "library copy": "bad"}
    cluster = world.plane.held[CLUSTER]
    *active_hsms, last_hsm = cluster.hsms
    world.plane.held[CLUSTER] = replace(cluster, hsms=(*active_hsms, replace(last_hsm, state=HsmState.DEGRADED)))
    assert "connected to 2 of 3 HSMs" in world.problems()["coverage"]
    world.plane.held[CLUSTER] = cluster
    for deletion in (f"key delete {MASTER_KEY}", "backup delete backup-q2w3e4r5t6y", f"user delete {USER}"):
        assert "can never be decrypted" in world.run(*deletion.split(), "--dry-run").out, deletion
    objects = world.real["alpha"].objects
    objects.destroy(*objects.find({"label": MASTER_KEY.encode()}))
    assert "no longer listed" in world.problems()["master key"]


@pytest.mark.parametrize(
    ("path", "words"),
    [
        ("/u01/db/network/admin/sqlnet.ora", "another key store"),
        ("/opt/oracle/extapi/64/hsm/other.so", "may load"),
        ("/u01/db/lib/libclntsh.so.21.1", "is release 21"),
    ],
)
def test_the_preflight_of_oracle_refuses(world, path, words) -> None:
    world.host.files[path] = HostFile("ENCRYPTION_WALLET_LOCATION =\n (SOURCE = (METHOD = FILE))\n")
    assert words in world.do("integration apply tde --product oracle", 5).err


def test_a_guide_has_the_values_of_the_cluster_and_checks_the_user_and_the_key(world) -> None:
    world.as_cloudhsm()
    out = world.do("integration guide iis --key tls").out
    assert f"-a {' '.join(world.consoles.cluster.addresses)}" in out
    assert "tls is on 3 of 3 HSMs" in out
    assert "no crypto user vault" in world.do("integration guide vault --crypto-user vault", 1).out


async def test_the_place_shows_a_problem_and_plans_its_repair(world) -> None:
    world.do(APPLY)
    del world.host.files[f"{WEB}/openssl.cnf"]
    async with staged(world.hsmctl(folder=world.folder), (120, 40), every=0) as stage:
        await stage.press("W")
        await stage.sees("1 error", "openssl.cnf is missing", "integration apply web")
        stage.app.session.arming.arm()
        await stage.enter("apply web --host app1")
        await stage.sees("Update web on app1", "Restart nginx")


def test_no_plan_generates_a_key_with_the_label_of_a_missing_one(world) -> None:
    world.as_cloudhsm()
    report(world.history, CLUSTER, missing("lost-ec"))
    line = "integration plan lost --server-name a.test --generate ec --self-signed --product nginx"
    assert "label lost-ec is in use by a missing key" in world.do(line, 5).err
