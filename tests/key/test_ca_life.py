"""Through the life of a CA, a renewal keeps what verified, or hsmctl says so. `-s` prints the figures."""

import os
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.forked_runs import require
from support.integration.service_world import ServiceWorld
from support.key.ca_walk import NAMES, CaWalk
from support.key.expiry_walk import ExpiryWalk
from support.key.key_token import HeldTokens
from support.key.outside_ca import as_pem
from support.token.softhsm_token import MODULE, PASSWORD, USER

pytestmark = pytest.mark.extended

VALIDATOR = """
import java.security.cert.*;
import java.util.*;
public class Validate {
    public static void main(String[] arguments) throws Exception {
        var factory = CertificateFactory.getInstance("X.509");
        var chain = new ArrayList<Certificate>(factory.generateCertificates(System.in));
        var root = new TrustAnchor((X509Certificate) chain.remove(2), null);
        var parameters = new PKIXParameters(Set.of(root));
        parameters.setRevocationEnabled(false);
        CertPathValidator.getInstance("PKIX").validate(factory.generateCertPath(chain), parameters);
    }
}
"""


class WalkWithApplications(CaWalk):
    """Also asks Java for its verdict and the chains that it gives jarsigner, and curl for a handshake."""

    def token_verdicts(self) -> set[str]:
        verdicts = super().token_verdicts()
        _, *entries = self._keytool().split("Alias name: ")
        chains = dict(entry.split("\n", 1) for entry in entries)
        return verdicts | {
            f"Java's {name} under root {number}"
            for name in ("signer", "tools")
            for number, root in self.recent_roots()
            if self.verifies(chains[name].encode(), chains[name].encode(), root)
        }

    def device_verdicts(self, device, issuing, root) -> set[str]:
        Path("Validate.java").write_text(VALIDATOR)
        chain = as_pem([device, issuing, root])
        ran = subprocess.run(["java", "Validate.java"], input=chain, capture_output=True, check=False)
        assert not ran.returncode or b"CertPathValidatorException" in ran.stderr, ran.stderr
        return super().device_verdicts(device, issuing, root) | (set() if ran.returncode else {"Java's device"})

    def server_verdicts(self, served: bytes) -> set[str]:
        Path("served.pem").write_bytes(served)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("served.pem", "site.key")
        return super().server_verdicts(served) | {
            f"curl's {name} under root {number}"
            for name in NAMES
            for number, root in self.recent_roots()
            if _curl_connects(context, name, root)
        }

    def _keytool(self) -> str:
        """SoftHSM does not bear two processes, so the agent ends meanwhile."""
        world = self.world
        world.real.stack.close()
        Path("alpha.cfg").write_text(f"name = alpha\nlibrary = {MODULE}\nslotListIndex = 0\n")
        line = "keytool -list -rfc -keystore NONE -storetype PKCS11 -addprovider SunPKCS11 -providerArg alpha.cfg"
        variables = {"SOFTHSM2_CONF": str(world.folder / "alpha/softhsm2.conf"), "PIN": f"{USER}:{PASSWORD}"}
        listing = subprocess.check_output(
            [*line.split(), "-storepass:env", "PIN"], env=os.environ | variables, text=True
        )
        world.real = HeldTokens(world.folder, ("alpha",), fresh=False)
        return listing


def _curl_connects(context: ssl.SSLContext, name: str, root) -> bool:
    def answer(listener: socket.socket) -> None:
        with suppress(OSError), context.wrap_socket(listener.accept()[0], server_side=True) as connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")

    Path("trusted.pem").write_bytes(as_pem([root]))
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(60)
        pool.submit(answer, listener)
        address = f"{name}:{listener.getsockname()[1]}"
        line = f"curl -sS -m 60 --noproxy * --cacert trusted.pem --resolve {address}:127.0.0.1 https://{address}/"
        return not subprocess.run(line.split(), capture_output=True, check=False).returncode


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    world = ServiceWorld(tmp_path)
    yield world
    world.real.stack.close()


def check(walk: CaWalk, steps: int) -> None:
    tally = walk.run(steps)
    print(f"\n{len(tally.wrong)} wrong; right: {dict(tally.outcomes)}")  # noqa: T201
    assert not tally.wrong, "\n".join(tally.wrong)
    assert tally.outcomes["harmless"]
    assert tally.outcomes["refused"]
    assert tally.outcomes["warned"]


@pytest.mark.parametrize(
    ("seed", "steps"), [(0, 12), *(pytest.param(seed, 40, marks=pytest.mark.slow) for seed in range(1, 5))]
)
def test_what_openssl_verified_still_verifies(world, seed, steps):
    check(CaWalk(world, seed), steps)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 5))])
def test_status_alarms_for_what_is_in_use_and_each_alarm_ends_by_its_step(world, seed):
    outcomes = ExpiryWalk(world, seed).run(waits=14)
    print(f"\n{dict(outcomes)}")  # noqa: T201
    assert outcomes.keys() == {
        *("asked", "namesake deleted", "former retired"),
        *("second-cross renewed", "drivers renewed", "site renewed"),
    }


@pytest.mark.slow
def test_keytool_and_curl_agree(world):
    require("keytool", "default-jdk")
    require("curl", "curl")
    world.clock.sleep((datetime.now(UTC) - world.clock.now()).total_seconds())  # curl has no other time
    check(WalkWithApplications(world, 5), 20)
