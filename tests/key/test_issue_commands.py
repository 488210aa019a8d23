"""Certificates that a CA key on a token issues, judged by OpenSSL."""

from __future__ import annotations

from pathlib import Path

import pytest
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
    openssl(f"verify -x509_strict -CAfile root.pem -untrusted {profile} -purpose ssl{profile} {names} {profile}")
    assert world.recorded()[-1]["certificate"] == made.document["data"]["certificate"]
    assert "expires together with the CA" in made.document["warnings"][0]


def test_a_request_cannot_make_itself_a_ca_and_its_common_name_becomes_a_host(world):
    openssl(
        "req -newkey ed25519 -nodes -keyout k -subj /CN=a.test -addext basicConstraints=CA:TRUE -outform der -out a"
    )
    data = world.ok("key", "issue", "issuing", "a", "-o", "json").document["data"]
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
