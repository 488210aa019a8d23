"""Real servers with keys of the lab: set up by one plan over SSH, broken on purpose, repaired, and removed.

Each test runs as root on a scratch host, with init scripts or with systemd.
"""

import os
import shlex
import socket
import time
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest
from slow.scratch_host import lab_with_ca, on_scratch_host, provider_is_installed, succeeds
from support.forked_runs import CLIENT, data, hsmctl, require, shell
from support.judges import verify_jar, verify_signature

pytestmark = pytest.mark.slow
WEB = "/etc/hsmctl/integrations/web"
CA = "--ca-key ca --ca-cert ca.pem"
OPS = "--crypto-user ops_cu"
SITE = f"{OPS} --server-name localhost --listen 127.0.0.1:8443 --generate rsa --generate ec {CA}"
CURL = "curl -sSf -m 20 --cacert root.pem https://localhost:8443/"
CLIENTS = ("--tlsv1.3", "--tls-max 1.2 --ciphers ECDHE+aRSA", "--tls-max 1.2 --ciphers ECDHE+aECDSA")
WITHOUT_ENVIRONMENT = "rm -rf /etc/systemd/system/nginx.service.d; sed -i /environment/d /etc/default/nginx"
RESTART = "systemctl daemon-reload; systemctl reset-failed; service {} restart"
RELOADED_ONLY = (
    f"cp -a /etc/nginx /run/kept; rm /etc/nginx/conf.d/zz-*; sed -i /ssl_engine/d /etc/nginx/nginx.conf; "
    f"{RESTART.format('nginx')}; cp -a /run/kept/. /etc/nginx"
)
FAILURES = (
    (
        "the service does not get the variables",
        WITHOUT_ENVIRONMENT,
        "environment",
        "without the library's environment variables",
    ),
    (
        "NGINX hides them from its workers",
        "sed -i '/^env SOFTHSM/d' /etc/nginx/nginx.conf",
        "configuration",
        "from its workers",
    ),
    ("OpenSSL does not know the module", f"sed -i /MODULE_PATH/d {WEB}/openssl.cnf", "OpenSSL", "does not load"),
    (
        "the engine is not switched on",
        "sed -i /ssl_engine/d /etc/nginx/nginx.conf",
        "configuration",
        "through the engine",
    ),
    ("the workers cannot open the token", "chown -R root /var/lib/hsmctl/web", "access", "www-data cannot open"),
    ("the PIN lacks the user's name", f"sed -i s/^ops_cu:// {WEB}/pin", "PIN", "HSM does not accept the PIN"),
    ("the certificate is another key's", f"cp root.pem {WEB}/ec.crt", "certificate", "does not match the key"),
    ("the server was not restarted", RELOADED_ONLY, "service", "needs a restart"),
    ("everybody can read the PIN", f"chmod 644 {WEB}/pin", "rights", "other users can read"),
)
"""What is wrong, how that is made, and the check and words that must name it. `integration apply` must repair each."""
PACKAGES = {
    "nginx": ("nginx", "nginx libengine-pkcs11-openssl"),
    "apache": ("apache2", "apache2 libengine-pkcs11-openssl"),
    "haproxy": ("haproxy", "haproxy"),
    "tomcat": ("/usr/share/tomcat10/bin/catalina.sh", "tomcat10"),
}
"""A program of each product, and Debian's packages for it."""
LATER_LINES = {
    "nginx": {
        "/etc/nginx/sites-enabled/blog": "server { listen 443 ssl; server_name blog.test; return 204;\n"
        "ssl_certificate /run/own.crt; ssl_certificate_key /run/own.key; }",
        f"{WEB}/tls.conf": "ssl_client_certificate /run/own.crt;\nssl_verify_client on;",
        f"{WEB}/local.conf": "location /old { return 301 /; }",
    },
    "apache": {
        "/etc/apache2/sites-enabled/zzz-blog.conf": "<VirtualHost *:443>\nServerName blog.test\nRedirect 204 /\n"
        "SSLEngine on\nSSLCertificateFile /run/own.crt\nSSLCertificateKeyFile /run/own.key\n</VirtualHost>",
        f"{WEB}/tls.conf": "SSLCACertificateFile /run/own.crt\nSSLVerifyClient require",
        f"{WEB}/local.conf": "ProxyPass /old !\nRedirect 301 /old /",
    },
}
"""What a team adds: a site that is read after hsmctl's, client certificates, and a redirect."""
INITS = ("sysv", "systemd")
either_init = pytest.mark.parametrize("init", INITS)
needs_provider = pytest.mark.skipif(
    "PKCS11_PROVIDER" not in os.environ and not provider_is_installed(),
    reason="Debian 12 has no package pkcs11-provider (set PKCS11_PROVIDER to the path of its pkcs11.so)",
)
SERVERS = [
    *((product, "pkcs11-engine", init) for product in ("nginx", "apache") for init in INITS),
    *(
        pytest.param(product, "pkcs11-provider", init, marks=needs_provider)
        for product in ("nginx", "apache", "haproxy")
        for init in INITS
    ),
    ("tomcat", "sunpkcs11", "systemd"),
]


@pytest.fixture(autouse=True)
def _lab() -> Iterator[None]:
    require("curl", "curl")
    with lab_with_ca() if "SCRATCH_HOST" in os.environ else nullcontext():
        yield


@pytest.mark.release(share=1)
@pytest.mark.parametrize(("product", "library", "init"), SERVERS)
@on_scratch_host
def test_a_server_is_set_up_renewed_and_removed(product: str, library: str, init: str) -> None:
    require(*PACKAGES[product])
    bare = files()
    upstream = "" if product == "tomcat" else "--upstream 127.0.0.1:8000"
    hsmctl(f"integration apply web --product {product} --library {library} {SITE} {upstream}")
    check_healthy("after the set-up")
    hsmctl(f"integration apply web {CA}")
    check_healthy("with renewed certificates")
    hsmctl(f"key generate EC --size P-384 --label {product}-{library} --for tls")
    hsmctl(f"integration apply web --key web-rsa --key {product}-{library} {CA}")
    check_healthy("with a key made later")
    if product == "haproxy":
        chroot = f"sed -i 's/^# hsmctl.*disabled: //' /etc/haproxy/haproxy.cfg; {RESTART.format(product)}"
        provoke("HAProxy runs in a chroot", chroot, "chroot", "in a chroot")
    remove("web")
    assert files() == bare
    assert not succeeds(CURL)


@pytest.mark.parametrize("product", ["nginx", "apache"])
@on_scratch_host
def test_later_sites_and_lines_outlast_renewals_and_a_new_password(product: str) -> None:
    require(*PACKAGES[product])
    unit = PACKAGES[product][0]
    site = f"--product {product} --server-name www.test --upstream 127.0.0.1:8000 --generate rsa --generate ec"
    hsmctl(f"integration apply web {OPS} {site} {CA} --days 200 --subject CN=www.test,O=Example")
    shell("openssl req -x509 -newkey rsa -nodes -keyout /run/own.key -out /run/own.crt -subj /CN=blog.test")
    for path, text in LATER_LINES[product].items():
        shell(f"echo {shlex.quote(text)} >> {path}")
    shell(f"service {unit} restart")

    def check_sites(when: str) -> None:
        curl = "curl -sSf -m 20 --noproxy '*' --connect-to ::127.0.0.1: -o /dev/null -w '%{http_code}'"
        www = f"{curl} --cacert root.pem https://www.test/"
        client = "--cert /run/own.crt --key /run/own.key"
        assert shell(f"{www} {client}").stdout == "200", when
        assert shell(f"{www}old {client}").stdout == "301", when
        assert not succeeds(www), when
        assert shell(f"{curl} --cacert /run/own.crt https://blog.test/").stdout == "204", when
        assert problems() == [], when

    check_sites("with the second site")
    hsmctl("integration apply web --ca-key ca")
    check_sites("after the renewal")
    old_pin = Path(f"{WEB}/pin").read_text()
    hsmctl(f"config set passwords.admin file:{Path.cwd()}/lab/secrets/admin --lab")
    shell(f"service {unit} stop")
    hsmctl("user change-password ops_cu", says="integration web on app1")
    hsmctl("integration apply web")
    assert Path(f"{WEB}/pin").read_text() != old_pin
    check_sites("with the new password")
    hsmctl("integration apply web --ca-key ca", says="CN=www.test,O=Example and web-ec, for 200 days")
    check_sites("after the second renewal")


@either_init
@on_scratch_host
def test_apache_on_port_443(init: str) -> None:
    """Apache listens on 443 by itself only if mod_ssl is enabled."""
    require(*PACKAGES["apache"])
    for switch in ("a2enmod", "a2dismod"):
        shell(f"{switch} ssl")
        hsmctl(f"integration apply web {OPS} --product apache --server-name localhost --generate ec {CA}")
        assert succeeds(CURL.replace(":8443", "")), f"apache on port 443 after {switch} ssl"
        remove("web")


@either_init
@on_scratch_host
def test_each_failure_is_named_and_repaired(init: str) -> None:
    require(*PACKAGES["nginx"])
    hsmctl(f"integration apply web --product nginx --library pkcs11-engine {SITE}")
    for failure in FAILURES:
        provoke(*failure)
    shell("sed -i 's/^worker_processes auto/worker_processes 1000/' /etc/nginx/nginx.conf")
    check_named("workers", "1,001")
    shell("sed -i 's/^worker_processes 1000/worker_processes auto/' /etc/nginx/nginx.conf")
    shell("openssl genrsa -out /etc/ssl/private/old.key 2048")
    hsmctl("key import /etc/ssl/private/old.key --label imported --for tls")
    hsmctl(f"integration apply web --key imported {CA}")
    check_named("key file", "/etc/ssl/private/old.key")
    hsmctl("key disable imported", says="integration web on app1")
    check_named("key attributes", "has no permission to sign")
    remove("web")


def provoke(what: str, command: str, check: str, words: str) -> None:
    succeeds(command)
    check_named(check, words)
    hsmctl("integration apply web")
    check_healthy(f"repaired: {what}")


@either_init
@on_scratch_host
def test_a_server_that_fails_is_rolled_back(init: str) -> None:
    require(*PACKAGES["nginx"])
    shell("service nginx start")
    with socket.socket() as taken:
        # Nothing listens there, so neither the plan nor `nginx -t` objects, but NGINX cannot bind it.
        taken.bind(("127.0.0.1", 8444))
        for what, options, words in (
            ("fails its test", "--upstream no.invalid:80", "nginx -t failed"),
            ("cannot start", "--listen 127.0.0.1:8444", "restart failed" if init == "sysv" else "restart nginx failed"),
        ):
            bare = files()
            ended = hsmctl(f"integration apply web --product nginx {SITE} {options}", [5], words)
            assert "the previous files were restored" in ended.text, what
            assert files() == bare, what
            assert succeeds("curl -sf 127.0.0.1"), what
    shell("service nginx stop")


@either_init
@on_scratch_host
def test_a_crypto_user_of_its_own(init: str) -> None:
    """A crypto user for the service alone, whose password has every character that needs quoting; a CA outside."""
    password = "a\"b'c$d`e\\f #%g;"
    shell(f"umask 077; printf %s {shlex.quote(password)} > password")
    admin = Path("lab/secrets/admin").read_text()
    cli = f"CLOUDHSM_ROLE=admin CLOUDHSM_PIN=admin:{admin} {CLIENT}/bin/cloudhsm-cli"
    shell(f'{cli} user create --username www --role crypto-user --password "$(cat password)"')
    product = "tomcat" if init == "systemd" else "apache"
    require(*PACKAGES[product])
    apply = f"integration apply web --product {product} {SITE.removesuffix(CA)}"
    apply += " --crypto-user www --password-file password"
    hsmctl(f"{apply} --csr-out requests")
    for kind in ("rsa", "ec"):
        hsmctl(f"key issue ca requests/web-{kind}.csr --ca-cert ca.pem --out {kind}.pem")
    hsmctl(f"{apply} --cert ca.pem --cert ec.pem --cert rsa.pem")
    check_healthy(f"{product} with a crypto user of its own, and certificates from files")
    assert not succeeds("grep -rqsFf password state .local /var/log /proc/*/cmdline"), "the password was found"
    remove("web")


@on_scratch_host
def test_jarsigner() -> None:
    require("jarsigner", "default-jdk")
    bare = files()
    hsmctl(f"integration apply web {OPS} --product java --user nobody --generate rsa --generate ec --self-signed")
    for key in ("web-rsa", "web-ec"):
        shell("mkdir -p -m 777 /run/jars; jar cf /run/jars/a.jar site; chown nobody /run/jars/a.jar")
        shell(f"runuser -u nobody -- {WEB}/jarsigner /run/jars/a.jar {key}")
        verify_jar("/run/jars/a.jar")
    assert not succeeds(f"runuser -u daemon -- {WEB}/keytool -list")
    assert problems() == []
    remove("web")
    assert files() == bare


@on_scratch_host
def test_pkcs11_tool() -> None:
    require("pkcs11-tool", "opensc")
    hsmctl(f"integration apply web {OPS} --product pkcs11 --user nobody --generate rsa")
    hsmctl("key generate RSA --label later --id 77 --for sign")
    tool = "PIN=$(cat $PKCS11_PIN_FILE) pkcs11-tool --module $PKCS11_MODULE --pin env:PIN -s -m SHA256-RSA-PKCS --id 77"
    shell(f"runuser -u nobody -- {WEB}/run sh -c '{tool}' < root.pem > signature")
    hsmctl("key export later --out later.pem")
    verify_signature("root.pem", "signature", "later.pem")
    assert problems() == []
    remove("web")


@on_scratch_host
def test_oracle() -> None:
    """Only the folders of a database, and a key with the label that it would give."""
    shell("useradd oracle; mkdir -p /opt/db/lib /opt/db/network/admin; touch /opt/db/lib/libclntsh.so.19.1")
    shell("echo ORCL:/opt/db:Y > /etc/oratab")
    bare = files()
    hsmctl("integration apply tde --product oracle")
    check_named("master key", "administer key management", field="fix")
    hsmctl("key generate AES --label ORACLE.TDE.HSM.MK.06AB")
    check_named("backup", "backup")
    time.sleep(1)
    hsmctl("hsm add")
    assert problems() == [], "oracle: it is on every HSM and in a backup"
    hsmctl("key delete ORACLE.TDE.HSM.MK.06AB --dry-run", [5], "never be decrypted")
    remove("tde")
    assert files() == bare


def files() -> list[str]:
    """Every path that an integration could touch, with owner, mode and digest. Tomcat makes Catalina/ itself."""
    paths = "/etc/hsmctl /etc/nginx /etc/apache2 /etc/haproxy /etc/tomcat10 /etc/default /etc/systemd"
    find = f"find {paths} /etc/ssl/openssl.cnf /var/lib/hsmctl /opt/oracle /opt/db"
    find += " -name Catalina -prune -o -printf '%p %u:%g %m\\n'"
    return shell(f"{find} -type f -exec sha256sum {{}} + | sort").stdout.splitlines()


def problems() -> list[dict[str, str]]:
    (checked,) = data("integration check", codes=(0, 1, 6))
    return [each for each in checked["findings"] if each["level"] != "ok"]


def check_healthy(when: str) -> None:
    """The server answers with TLS 1.3, with RSA and with EC, and the check finds nothing."""
    for client in CLIENTS:
        assert succeeds(f"{CURL} {client}"), f"{when}: curl {client}"
    assert problems() == [], when


def check_named(check: str, words: str, field: str = "says") -> None:
    found = problems()
    assert any(each["what"] == check and words in each[field] and each["fix"] for each in found), found


def remove(name: str) -> None:
    hsmctl(f"integration remove {name} --confirm p1-{name}")
