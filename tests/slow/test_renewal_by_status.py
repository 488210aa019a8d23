"""Three renewals by nothing but what `status` prints. After each, jarsigner or curl judges, trusting only the root."""

import re
import zipfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from slow.scratch_host import lab_with_ca, on_scratch_host
from support.forked_runs import ANY, hsmctl, require, shell
from support.integration.service_world import ServiceWorld
from support.judges import verify_jar
from support.key.key_token import HeldTokens
from support.key.outside_ca import OutsideCa, as_pem
from support.lab.live_lab import until
from support.token.softhsm_token import MODULE, PASSWORD, USER

pytestmark = pytest.mark.slow

CURL = "curl -sSf -m 20 --cacert trusted.pem -w '%{certs}' https://localhost:8443/"
ISSUED = datetime.now(UTC) - timedelta(days=400)
ROOT = OutsideCa("Root", now=ISSUED)
FIRST = OutsideCa("First", ROOT, now=ISSUED)
SECOND = OutsideCa("Second", ROOT, now=ISSUED)
RENEWALS = ((FIRST, 406, 1), (SECOND, 407, 3), (SECOND, 800, 1))
"""The CA, the lifetime in days, and how many certificates it delivers. Only the last does not expire next week."""


def step_of(status: str) -> str:
    (step,) = re.findall(r"next: hsmctl ((?:key cert import|integration apply) .*)", status)
    return step.replace("FILE", "renewed.pem")


def java(world: ServiceWorld, line: str) -> None:
    """SoftHSM does not bear two processes, so the agent ends meanwhile."""
    world.real.stack.close()
    provider = "-keystore NONE -storetype PKCS11 -addprovider SunPKCS11 -providerArg alpha.cfg -storepass:env PIN"
    shell(f"{line} {provider}", SOFTHSM2_CONF=str(world.folder / "alpha/softhsm2.conf"), PIN=f"{USER}:{PASSWORD}")
    world.real = HeldTokens(world.folder, ("alpha",), fresh=False)


def test_jarsigner_keeps_its_alias_and_its_chain(tmp_path, monkeypatch):
    require("jarsigner", "default-jdk")
    monkeypatch.chdir(tmp_path)
    world = ServiceWorld(tmp_path)
    world.clock.sleep((datetime.now(UTC) - world.clock.now()).total_seconds())
    Path("alpha.cfg").write_text(f"name = alpha\nlibrary = {MODULE}\nslotListIndex = 0\n")
    Path("root.pem").write_bytes(as_pem(ROOT.chain))
    shell("keytool -importcert -noprompt -file root.pem -keystore trust.p12 -storepass changeit")
    java(world, "keytool -genkeypair -alias jars -dname CN=Releases -keyalg RSA -keysize 2048")
    world.as_cloudhsm()
    public_pem = world.do("key export jars").out
    Path("first.pem").write_bytes(as_pem(FIRST.issue("Releases", public_pem, 405)))
    world.do("key cert import first.pem --key jars --replace --chain")
    for ca, days, length in RENEWALS:
        chain = ca.issue("Releases", public_pem, days)
        Path("renewed.pem").write_bytes(as_pem(chain[:length]))
        world.do(step_of(world.run("status").out))
        with zipfile.ZipFile("app.jar", "w") as jar:
            jar.writestr("hello.txt", "hello")
        java(world, "jarsigner app.jar jars")
        verify_jar("app.jar", "-keystore trust.p12 -storepass changeit")
        with zipfile.ZipFile("app.jar") as jar:
            assert chain[0].signature in jar.read("META-INF/JARS.RSA")
    assert "stored certificate" not in world.run("status").out
    world.real.stack.close()


@on_scratch_host
def test_curl_keeps_verifying_nginx():
    require("nginx", "nginx libengine-pkcs11-openssl")
    require("curl", "curl")
    with lab_with_ca():
        Path("trusted.pem").write_bytes(as_pem(ROOT.chain))
        hsmctl("key generate EC --label site --for tls")
        public_pem = hsmctl("key export site").out
        Path("first.pem").write_bytes(as_pem(FIRST.issue("localhost", public_pem, 405, host="localhost")[:2]))
        site = "--product nginx --server-name localhost --listen 127.0.0.1:8443"
        hsmctl(f"integration apply web {site} --key site --cert first.pem --crypto-user ops_cu")
        for ca, days, length in RENEWALS:
            chain = ca.issue("localhost", public_pem, days, host="localhost")
            Path("renewed.pem").write_bytes(as_pem(chain[:length]))
            hsmctl(step_of(hsmctl("status", ANY).out))
            until(lambda chain=chain: as_pem(chain[:1]).decode() in shell(CURL).stdout)
        assert "certificate of the integration" not in hsmctl("status", ANY).out
