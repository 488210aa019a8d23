"""A signer that keytool has made is certified, renewed and copied; jarsigner and OpenSSL judge each state."""

import os
import re
import shutil
import subprocess
import zipfile
from pathlib import Path

import pytest
from support.judges import verify_certificate, verify_jar
from support.key.key_token import HeldTokens, tool, working_in
from support.token.softhsm_token import MODULE, PASSWORD, USER

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not shutil.which("jarsigner"), reason="needs jarsigner")]

TOKENS = ("alpha", "beta")
ADDRESSES = (
    "--policy-oid 1.3.6.1.4.1.32473.1 --crl-url http://pki.test/ca.crl --ocsp-url http://pki.test/ocsp "
    "--issuer-url http://pki.test/ca.cer"
)


@pytest.fixture
def world(tmp_path):
    with working_in(tmp_path, TOKENS) as world:
        for name in TOKENS:
            extractable = "attributes(*, CKO_PRIVATE_KEY, *) = {\n CKA_EXTRACTABLE = true\n}\n"
            Path(f"{name}.cfg").write_text(f"name = {name}\nlibrary = {MODULE}\nslotListIndex = 0\n{extractable}")
        yield world
        world.real.stack.close()


def java(world, line, on="alpha"):
    """Run keytool or jarsigner on a token. SoftHSM does not bear two processes, so the agents end meanwhile."""
    world.real.stack.close()
    provider = f"-keystore NONE -storetype PKCS11 -addprovider SunPKCS11 -providerArg {on}.cfg -storepass:env PIN"
    variables = {"SOFTHSM2_CONF": str(world.folder / on / "softhsm2.conf"), "PIN": f"{USER}:{PASSWORD}"}
    ended = subprocess.run(f"{line} {provider}".split(), env=os.environ | variables, capture_output=True, check=False)
    world.real = HeldTokens(world.folder, TOKENS, fresh=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr


def change(world, line, on="alpha"):
    """Run a change, and then every change that it suggests."""
    options = f"--confirm {on} --on {on}"
    if line.startswith("copy"):
        options = "--confirm beta"
    elif line.startswith("cert import"):
        options = f"--on {on}"
    ran = world.key(f"{line} {options}")
    for command in dict.fromkeys(re.findall(r"hsmctl key ((?:delete|rename|set|copy) .*)", ran.out + ran.err)):
        change(world, command, on)


def certify(world, ca, file):
    world.key(f"issue {ca} signer.csr --ca-cert {ca}.pem --for code-signing {ADDRESSES} --out {file} --on alpha")
    strictly = f"-x509_strict -policy 1.3.6.1.4.1.32473.1 -explicit_policy -untrusted {ca}.pem"
    verify_certificate(file, "root.pem", strictly)
    Path(file).write_bytes(Path(file).read_bytes() + Path(f"{ca}.pem").read_bytes())


def check_signs(world, certificate, on="alpha"):
    """The jar must be signed with this certificate, and verify for somebody who trusts only the root."""
    with zipfile.ZipFile("app.jar", "w") as jar:
        jar.writestr("hello.txt", "hello")
    java(world, "jarsigner app.jar jars", on)
    verify_jar("app.jar", "-keystore trust.p12 -storepass changeit")
    with zipfile.ZipFile("app.jar") as jar:
        block = jar.read("META-INF/JARS.RSA")
    assert tool(Path.cwd(), "openssl", "x509", "-in", certificate, "-outform", "der") in block


def test_a_signer_outlives_three_renewals_and_a_copy(world):
    world.key("generate ec --label root --for ca --on alpha")
    world.key("selfsign root --subject CN=Root --ca --path-length 1 --days 3650 --out root.pem --on alpha")
    trust = "keytool -importcert -noprompt -file root.pem -keystore trust.p12 -storepass changeit"
    tool(Path.cwd(), *trust.split())
    for ca in ("first", "second"):
        world.key(f"generate ec --label {ca} --for ca --on alpha")
        world.key(f"csr {ca} --subject CN={ca} --out {ca}.csr --on alpha")
        limits = f"--for ca --for code-signing {ADDRESSES}"
        world.key(f"issue root {ca}.csr --ca-cert root.pem {limits} --out {ca}.pem --on alpha")
        Path(f"{ca}.pem").write_bytes(Path(f"{ca}.pem").read_bytes() + Path("root.pem").read_bytes())
    java(world, "keytool -genkeypair -alias jars -dname CN=Releases -keyalg RSA -keysize 2048")
    java(world, "keytool -certreq -alias jars -file signer.csr")

    for number, ca in enumerate(("first", "first", "second", "second")):  # the first certificate, and three renewals
        file = f"signer-{number}.pem"
        certify(world, ca, file)
        change(world, f"cert import {file} --key jars --replace --chain")
        check_signs(world, file)
        if number == 0:
            change(world, "copy jars --from alpha --to beta")
        else:
            change(world, f"cert import {file} --key jars --replace --chain", on="beta")
        check_signs(world, file, on="beta")
