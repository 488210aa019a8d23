"""Work on one key reads the other certificates once at most: CloudHSM allows ten reads a second."""

from pathlib import Path

import pytest
from support.key.key_sites import token_site
from support.key.outside_ca import OutsideCa, as_pem


class CountedObjects:
    """A token's objects, which count how often the certificate `bystander-0` is read."""

    def __init__(self, objects):
        self._objects = objects
        self.reads = 0

    def __getattr__(self, name):
        return getattr(self._objects, name)

    def find(self, template, most=None):
        found = self._objects.find(template, most)
        self.reads += sum(key.identity.label == b"bystander-0" for key in found)
        return found


@pytest.fixture(scope="module")
def crowded_site(tmp_path_factory):
    """Both tokens have many certificates. That of the key `plain` has neither its label nor its id."""
    with token_site(tmp_path_factory.mktemp("reads")) as site:
        for number in range(5):
            Path("ca.pem").write_bytes(as_pem(OutsideCa("Bystander").chain))
            site.key(f"cert import ca.pem --label bystander-{number}")
        site.key("copy bystander-0")
        site.plant("aes", "secret")
        for name in ("root", "issuing", "plain"):
            site.plant("ec", name)
        for line in (
            "selfsign root --subject CN=Root --ca --days 4000 --out root.pem",
            "cert import root.pem --key root",
            "csr issuing --subject CN=Issuing --out issuing.csr",
            "issue root issuing.csr --for ca --out issuing.pem",
            "cert import issuing.pem --key issuing",
            "csr plain --subject CN=plain.test --out plain.csr",
            "issue issuing plain.csr --out plain.pem",
            "cert import plain.pem --label loose",
        ):
            site.key(line)
        for name in ("alpha", "beta"):
            token = site.world.real[name]
            token.objects = CountedObjects(token.objects)
        yield site


@pytest.fixture
def site(crowded_site):
    for name in ("alpha", "beta"):
        crowded_site.world.real[name].objects.reads = 0
    return crowded_site


@pytest.mark.parametrize(
    ("line", "reads"),
    [
        ("show secret", 0),
        ("rename secret other --dry-run", 0),
        ("copy secret --dry-run", 0),
        ("disable plain --pair --dry-run", 0),
        ("sign plain plain.csr --out plain.sig", 0),
        ("show plain", 1),
        ("delete plain --pair --now test --dry-run", 1),
        ("set plain id=7f --pair --dry-run", 1),
        ("rename plain other --pair --dry-run", 1),
        ("issue issuing plain.csr", 1),
        ("cert export plain", 1),
        ("delete issuing --pair --now test --dry-run", 1),
    ],
)
def test_other_certificates_are_read_only_if_one_could_matter(site, line, reads):
    site.key(line)
    assert site.world.real["alpha"].objects.reads == reads


@pytest.mark.parametrize(("name", "reads"), [("root", 0), ("issuing", 1)])
def test_the_target_of_a_copy_is_searched_only_for_issuers(site, name, reads):
    site.key(f"copy {name} --dry-run")
    assert site.world.real["beta"].objects.reads == reads


@pytest.mark.parametrize(
    "line",
    [
        "show plain -o json",
        "copy plain --dry-run",
        "delete plain --pair --now test --dry-run",
        "set plain id=7f --pair --dry-run",
    ],
)
def test_a_certificate_is_found_under_any_label(site, line):
    assert "object=loose" in site.key(line).out
