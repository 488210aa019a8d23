"""Certificates that a CA key on a token issues, judged by OpenSSL."""

import re
from pathlib import Path

import pytest
from support.judges import verify_certificate
from support.key.key_token import tool, working_in

from hsmctl.base.errors import ExitCode


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """A root CA, an issuing CA whose certificate is on the token, and a server's request."""
    with working_in(tmp_path_factory.mktemp("issue")) as world:
        for line in (
            "generate rsa --label root",
            "generate ec --label issuing --size P-384",
            "generate ed25519 --label web",
            "selfsign root --subject /O=Example,Inc./CN=Root --ca --days 3650 --out root.pem",
            "selfsign web --subject CN=web --out self.pem",
            "csr issuing --subject CN=Issuing --out issuing.csr",
            "issue root issuing.csr --ca-cert root.pem --for ca --days 100 --out issuing.pem",
            "cert import issuing.pem --label issuing --key issuing",
            "csr web --subject O=Web --host DNS:web.test,IP:10.0.0.1 --out web.csr",
            "csr web --subject O=Web --out nameless.csr",
        ):
            world.key(line)
        der = openssl("req -in web.csr -outform der")
        Path("changed.csr").write_bytes(der.replace(b"web.test", b"bad.test"))
        yield world


def openssl(line):
    return tool(Path.cwd(), "openssl", *line.split())


@pytest.mark.parametrize("profile", ["server", "client"])
def test_the_chain_is_valid_for_its_purpose_and_recorded(world, profile):
    made = world.ok("key", "issue", "issuing", "web.csr", "--for", profile, "--chain", "--out", profile, "-o", "json")
    names = "-verify_hostname web.test -verify_ip 10.0.0.1"
    verify_certificate(profile, "root.pem", f"-x509_strict -untrusted {profile} -purpose ssl{profile} {names}")
    assert world.recorded()[-1]["certificate"] == made.document["data"]["certificate"]
    assert "expires together with the CA" in made.document["warnings"][0]


def test_a_request_cannot_make_itself_a_ca_and_its_common_name_becomes_a_host(world):
    openssl(
        "req -newkey ed25519 -nodes -keyout k -subj /CN=a.test -addext basicConstraints=CA:TRUE -outform der -out a"
    )
    data = world.ok("key", "issue", "issuing", "a", "--for", "server", "-o", "json").document["data"]
    assert (data["certificate"]["authority"], data["names"]) == (False, ["a.test"])


@pytest.mark.parametrize(
    ("line", "code", "says"),
    [
        ("issuing changed.csr", ExitCode.CONFLICT, "its own signature is not valid"),
        ("issuing root.pem", ExitCode.USAGE, "holds 1 certificate"),
        ("issuing nameless.csr", ExitCode.USAGE, "names no host"),
        ("issuing web.csr --host https://web.test", ExitCode.USAGE, "not a DNS name"),
        ("issuing web.csr --days 200", ExitCode.CONFLICT, "the CA certificate expires on"),
        ("issuing web.csr --for ca", ExitCode.CONFLICT, "path length is 0"),
        ("issuing web.csr --path-length 1", ExitCode.USAGE, "only for CA"),
        ("issuing web.csr --policy-oid gold", ExitCode.USAGE, "not an OID"),
        ("issuing web.csr --policy-oid 1.2.3=cps", ExitCode.USAGE, "invalid URL"),
        ("issuing web.csr --crl-url pki.test:80/ca.crl", ExitCode.USAGE, "invalid URL"),
        ("issuing web.csr --ocsp-url ocsp.test", ExitCode.USAGE, "invalid URL"),
        ("issuing web.csr --ca-cert root.pem", ExitCode.CONFLICT, "does not match issuing"),
        ("issuing web.csr --out root.pem", ExitCode.CONFLICT, "the file exists"),
        ("web web.csr --ca-cert self.pem", ExitCode.CONFLICT, "not a CA certificate"),
        ("root web.csr", ExitCode.CONFLICT, "--ca-cert FILE"),
    ],
)
def test_a_refusal_names_its_cause_and_issues_nothing(world, line, code, says):
    before = world.recorded()
    world.key(f"issue {line}", code, says)
    assert world.recorded() == before


def request_with(name, *extensions):
    """Write the request NAME.csr of another program, for the host node.test."""
    options = " ".join(f"-addext {extension}" for extension in extensions)
    openssl(f"req -newkey ed25519 -nodes -keyout {name}.key -subj /CN=node.test {options} -out {name}.csr")


def warnings_of(world, line):
    return "\n".join(world.key(f"{line} -o json").document["warnings"])


@pytest.mark.parametrize("purpose", ["sslserver", "sslclient"])
def test_a_stored_certificate_serves_both_tls_uses(world, purpose):
    world.key(f"issue issuing web.csr --for server --for client --chain --out {purpose}.pem", says="server and client")
    world.key(f"cert import {purpose}.pem --key web --label {purpose}")
    Path("stored.pem").write_bytes(world.made(f"cert export {purpose}"))
    verify_certificate("stored.pem", "root.pem", f"-x509_strict -untrusted issuing.pem -purpose {purpose}")


@pytest.mark.parametrize(
    ("extension", "options", "says"),
    [
        ("extendedKeyUsage=serverAuth,clientAuth", "", "client use, which was left out"),
        ("extendedKeyUsage=serverAuth,clientAuth", "--for client", "issue it with --for server --for client"),
        ("extendedKeyUsage=codeSigning", "--for server", "issue it with --for code-signing"),
        ("extendedKeyUsage=serverAuth,timeStamping", "", "timeStamping, which hsmctl does not issue"),
        ("keyUsage=digitalSignature,nonRepudiation", "", "nonRepudiation, which hsmctl does not issue"),
        ("tlsfeature=status_request", "", "tlsfeature, which hsmctl does not issue"),
        ("basicConstraints=CA:TRUE", "--for server", "this CA does not permit --for ca"),
        ("extendedKeyUsage=clientAuth", "--for client --for server", "lacks serverAuth, which the certificate permits"),
        ("keyUsage=nonRepudiation", "--for server", "lacks digitalSignature, which the certificate permits"),
        ("keyUsage=digitalSignature,keyCertSign", "", "keyCertSign, which only --for ca gives"),
        ("subjectAltName=DNS:a.test", "--host b.test", "a.test; to keep them, omit --host"),
        ("crlDistributionPoints=URI:http://a/1", "--crl-url http://a/2", "crlDistributionPoints, which was changed"),
        ("crlDistributionPoints=URI:http://a/1,DNS:a", "--crl-url http://a/1", "more than OIDs and URLs"),
        ("1.2.3.4=ASN1:NULL", "", "1.2.3.4, which hsmctl does not issue"),
    ],
)
def test_a_warning_names_what_was_left_out(world, extension, options, says):
    request_with("asking", extension)
    assert says in warnings_of(world, f"issue issuing asking.csr --days 9 {options}")


def test_a_request_that_gets_what_it_asks_for_has_no_warning(world):
    request_with(
        "usual",
        "extendedKeyUsage=critical,serverAuth,clientAuth",
        "keyUsage=digitalSignature,keyEncipherment,dataEncipherment,keyAgreement",
        "basicConstraints=CA:FALSE",
        "subjectKeyIdentifier=0a01",
    )
    assert not warnings_of(world, "issue issuing usual.csr --days 9 --for server --for client")


def test_a_request_for_code_signing_without_a_host_is_told_its_option(world):
    openssl("req -newkey ed25519 -nodes -keyout k -subj /O=Releases -addext extendedKeyUsage=codeSigning -out code.csr")
    world.key("issue issuing code.csr", ExitCode.CONFLICT, "code.csr --for code-signing")


@pytest.mark.parametrize(
    ("extensions", "options"),
    [
        (["basicConstraints=CA:TRUE,pathlen:2"], "--for ca"),
        (["basicConstraints=CA:TRUE,pathlen:2", "extendedKeyUsage=serverAuth"], "--for server"),
        (["basicConstraints=CA:TRUE,pathlen:0", "extendedKeyUsage=codeSigning,clientAuth"], "--for ca --for client"),
        (["2.5.29.32=DER:300c300406022a03300406022a04"], ""),  # the policies 1.2.3 and 1.2.4
        (["crlDistributionPoints=URI:http://a.test/1.crl,URI:http://b.test/1.crl"], ""),
        (["authorityInfoAccess=caIssuers;URI:http://a.test/ca.cer,OCSP;URI:http://a.test/?a&b"], ""),
    ],
)
def test_the_options_of_the_warnings_keep_what_was_requested(world, extensions, options):
    request_with("limited", *extensions)
    line = "issue root limited.csr --ca-cert root.pem"
    advice = re.findall(r"issue it with (.*)", warnings_of(world, f"{line} {options}"))
    assert advice
    assert not warnings_of(world, f"{line} {options} {' '.join(advice)}")


@pytest.mark.parametrize(
    ("extension", "says"),
    [
        ("basicConstraints=CA:TRUE", "no limit on the path length, but the certificate has 0"),
        ("basicConstraints=CA:FALSE", "omit --for ca"),
    ],
)
def test_a_warning_names_what_a_ca_gets_instead(world, extension, says):
    request_with("middle", extension)
    assert says in warnings_of(world, "issue root middle.csr --ca-cert root.pem --for ca")


def test_a_limited_ca_issues_only_for_its_purposes(world):
    line = "issue root issuing.csr --ca-cert root.pem --for client --for ca --out clients.pem"
    world.key(line, says="ca certificate, limited to client")
    world.key("issue issuing web.csr --ca-cert clients.pem", ExitCode.CONFLICT, "does not permit server")
    world.key("issue issuing web.csr --ca-cert clients.pem --for client --out client-only.pem")
    verify_certificate("client-only.pem", "root.pem", "-x509_strict -untrusted clients.pem -purpose sslclient")


@pytest.mark.parametrize(
    ("option", "shown"),
    [
        ("--policy-oid 1.2.3 --policy-oid 1.2.3=https://a.test/cps", "Policy: 1.2.3 CPS: https://a.test/cps X509v3"),
        ("--crl-url http://a.test/ca.crl", "Full Name: URI:http://a.test/ca.crl"),
        ("--ocsp-url http://a.test/ocsp", "OCSP - URI:http://a.test/ocsp"),
        ("--issuer-url http://a.test/ca.cer", "CA Issuers - URI:http://a.test/ca.cer"),
    ],
)
def test_a_certificate_takes_policies_and_addresses(world, option, shown):
    certificate = world.made(f"issue issuing web.csr {option} --crl-url http://a.test/ca.crl")
    assert shown in " ".join(tool(Path.cwd(), "openssl", "x509", "-text", stdin=certificate).decode().split())


def test_a_root_takes_a_path_length(world):
    world.key("selfsign root --subject CN=Root --path-length 0", ExitCode.USAGE, "only for CA")
    world.key("selfsign root --subject CN=Root --ca --path-length 0 --out flat.pem")
    world.key("issue root issuing.csr --ca-cert flat.pem --for ca", ExitCode.CONFLICT, "path length is 0")


def test_an_issuer_that_expires_earlier_is_named_from_a_file_and_from_the_token(world):
    openssl("req -x509 -newkey ed25519 -nodes -keyout short.key -subj /CN=Short -days 20 -out short.pem")
    world.key("generate ec --label lower")
    world.key("csr lower --subject CN=Lower --out lower.csr")
    openssl(
        "req -in lower.csr -CA short.pem -CAkey short.key -days 900 -addext basicConstraints=CA:TRUE -out lower.pem"
    )
    Path("answer.pem").write_bytes(Path("lower.pem").read_bytes() + Path("short.pem").read_bytes())
    assert "CN=Short expires earlier" in warnings_of(world, "issue lower web.csr --ca-cert answer.pem")
    world.key("cert import answer.pem --key lower --chain")
    assert "CN=Short expires earlier" in warnings_of(world, "issue lower web.csr")
    assert not warnings_of(world, "issue lower web.csr --days 19 --chain")


def test_names_of_other_kinds_are_text(world):
    request_with(
        "person", "subjectAltName=otherName:1.3.6.1.4.1.311.20.2.3;UTF8:ann@corp.test,RID:1.2.3,email:a@b.test"
    )
    names = world.key("issue issuing person.csr --for client -o json").document["data"]["names"]
    assert names == ["UPN:ann@corp.test", "RID:1.2.3", "a@b.test"]


@pytest.mark.parametrize(
    "options",
    ["--uri spiffe://corp.test/web --email ops@corp.test", "--host URI:spiffe://corp.test/web,email:ops@corp.test"],
)
def test_a_request_takes_uris_and_mail_addresses(world, options):
    request = world.made(f"csr web --subject CN=web {options}")
    text = tool(Path.cwd(), "openssl", "req", "-noout", "-text", stdin=request)
    assert b"URI:spiffe://corp.test/web, email:ops@corp.test" in text


@pytest.mark.parametrize(
    "options", ["--uri corp.test/web", "--uri 'https://a b'", "--email ops", "--email ö@corp.test"]
)
def test_an_invalid_uri_or_mail_address_is_refused(world, options):
    world.key(f"csr web --subject CN=web {options}", ExitCode.USAGE, "invalid")
