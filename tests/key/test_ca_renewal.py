"""A CA on a token is renewed as itself, and an import says what it breaks."""

import re
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from support.integration.service_world import ServiceWorld
from support.key.holders import Holder, hosts, purposes
from support.key.outside_ca import as_pem

pytestmark = pytest.mark.extended

ROOT = Holder("CN=Root,O=Example")
ISSUING = Holder("CN=Issuing")
SIGNER = Holder("CN=signer", ca=False)
CHAIN = [ISSUING.certificate(ROOT), ROOT.certificate(days=4000)]
OTHER_IDENTIFIER = x509.SubjectKeyIdentifier(b"other")


@pytest.fixture(scope="module")
def token_world(tmp_path_factory):
    world = ServiceWorld(tmp_path_factory.mktemp("authorities"))
    with world.real.stack:
        yield world


@pytest.fixture
def world(token_world, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    objects = token_world.real["alpha"].objects
    for key in objects.find({}):
        objects.destroy(key)
    return token_world


def import_key(world, holder, label, *certificates):
    Path("key.pem").write_bytes(holder.key_pem + as_pem(list(certificates)))
    return world.do(f"key import key.pem --label {label} --for sign")


def import_certificates(world, options, *certificates, code=0):
    Path("new.pem").write_bytes(as_pem(list(certificates)))
    return world.do(f"key cert import new.pem {options}", code)


def identifier_of(ran):
    certificate = x509.load_pem_x509_certificate(ran.out.encode())
    return certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value


def write_request(holder, *extensions):
    builder = x509.CertificateSigningRequestBuilder(x509.Name.from_rfc4514_string(holder.subject))
    for value in extensions:
        builder = builder.add_extension(value, critical=False)
    Path("request.pem").write_bytes(builder.sign(holder.key, hashes.SHA256()).public_bytes(Encoding.PEM))


@pytest.fixture
def root(world):
    import_key(world, ROOT, "root", CHAIN[1])
    return world


def test_a_root_keeps_the_key_identifier_of_a_certificate_under_any_label(world):
    import_key(world, ROOT, "root")
    import_certificates(world, "--label elsewhere", CHAIN[1])
    signed = world.do(f"key selfsign root --ca --subject {ROOT.subject}")
    assert identifier_of(signed) == ROOT.identifier
    assert "warning" not in signed.err


def test_a_certificate_that_is_no_cas_passes_on_nothing(world):
    import_key(world, SIGNER, "signer", SIGNER.certificate())
    signed = world.do("key selfsign signer --ca --subject CN=Root")
    assert identifier_of(signed) != SIGNER.identifier
    assert "warning" not in signed.err


@pytest.mark.parametrize("verb", ["selfsign root --ca", "csr root", "issue root request.pem --for ca"])
def test_a_subject_as_openssl_prints_it_is_answered_with_the_right_one(root, verb):
    write_request(ROOT)
    said = root.do(f"key {verb} --subject 'O = Example, CN = Root'").err
    assert "in another order" in said
    assert "warning" not in root.do(f"key {verb} {re.search('give (--subject .*)', said)[1]}").err


@pytest.mark.parametrize(
    ("verb", "is_warned"),
    [
        ("csr signer", False),
        ("selfsign signer", False),
        ("selfsign signer --ca", True),
        ("issue root request.pem --for client", False),
        ("issue root request.pem --for ca", True),
    ],
)
def test_a_placeholder_of_openssl_has_a_subject_to_keep_only_as_a_ca(root, verb, is_warned):
    placeholder = SIGNER.certificate(None, x509.BasicConstraints(ca=True, path_length=None), without=[x509.KeyUsage])
    import_key(root, SIGNER, "signer", placeholder)
    write_request(SIGNER)
    assert ("will not verify" in root.do(f"key {verb} --subject CN=signer,O=Example").err) is is_warned


def test_the_stored_key_identifier_of_a_ca_beats_the_requested_one(root):
    import_certificates(root, "--label issuing", CHAIN[0])
    write_request(ISSUING, OTHER_IDENTIFIER)
    assert identifier_of(root.do("key issue root request.pem --for ca --ca-cert key.pem")) == ISSUING.identifier


@pytest.mark.parametrize(
    ("purpose", "requested", "is_kept"), [("ca", b"other", True), ("client", b"other", False), ("ca", b"", False)]
)
def test_only_a_ca_gets_the_key_identifier_that_it_requests(root, purpose, requested, is_kept):
    write_request(ISSUING, x509.SubjectKeyIdentifier(requested))
    assert (identifier_of(root.do(f"key issue root request.pem --for {purpose}")).digest == requested) is is_kept


def test_the_request_of_a_ca_carries_its_key_identifier_to_a_root_elsewhere(world):
    import_key(world, ISSUING, "issuing", CHAIN[0])
    request = x509.load_pem_x509_csr(world.do("key csr issuing --subject CN=Issuing").out.encode())
    assert [requested.value for requested in request.extensions] == [ISSUING.identifier]


def test_the_warning_of_a_break_has_the_way_back_which_gets_none(world):
    old = SIGNER.certificate(ISSUING, days=5)
    import_key(world, SIGNER, "signer", old)
    new = SIGNER.certificate(ISSUING, purposes(x509.ExtendedKeyUsageOID.SERVER_AUTH))
    said = import_certificates(world, "--key signer --replace --allow-break wanted", new).err
    assert "wanted" in [record.get("allow_break") for record in world.journal.written]
    (way_back,) = re.findall(r"warning: .*another purpose.*; to go back: hsmctl (.*)", said)
    assert "warning" not in world.do(way_back).err
    assert world.do("key cert export signer").out.encode() == as_pem([old])


@pytest.mark.parametrize("option", ["", "--dry-run"])
def test_a_mistyped_name_is_refused_before_anything_changes(world, option):
    old = SIGNER.certificate(ISSUING, hosts("www.example.com"))
    import_key(world, SIGNER, "signer", old)
    new = SIGNER.certificate(ISSUING, hosts("www.exmaple.com"))
    refused = import_certificates(world, f"--key signer --replace {option}", new, code=5)
    assert "not valid for www.example.com" in refused.out + refused.err
    assert world.do("key cert export signer").out.encode() == as_pem([old])


def test_a_ca_with_another_subject_is_refused(root):
    renamed = ROOT.certificate(subject="CN=Root 2")
    assert "will not verify" in import_certificates(root, "--key root --replace", renamed, code=5).err


def test_going_back_to_fewer_names_needs_no_override(world):
    old = SIGNER.certificate(ISSUING, hosts("a.test"))
    import_key(world, SIGNER, "signer", old)
    new = SIGNER.certificate(ISSUING, hosts("a.test", "b.test"))
    said = import_certificates(world, "--key signer --replace", new).err
    world.do(re.search("to go back: hsmctl (.*)", said)[1])
    assert world.do("key cert export signer").out.encode() == as_pem([old])


@pytest.mark.parametrize(
    ("options", "steps", "code"),
    [
        ("--key signer --replace --chain", 4, 0),
        ("--key signer --label second --chain", 3, 0),
        ("--key signer --label second", 1, 0),
        ("--key signer", None, 5),
    ],
)
def test_a_dry_run_has_the_result_of_the_real_run_and_changes_nothing(world, options, steps, code):
    import_key(world, SIGNER, "signer", SIGNER.certificate(ISSUING))
    objects = world.real["alpha"].objects.find({})
    records = len(world.journal.written)
    chain = [SIGNER.certificate(ISSUING, days=900), *CHAIN]
    plan = import_certificates(world, f"{options} --dry-run -o json", *chain, code=code)
    assert code or (len(plan.document["data"]["steps"]), plan.document["changed"]) == (steps, False)
    assert world.real["alpha"].objects.find({}) == objects
    assert not [record for record in world.journal.written[records:] if record["kind"].startswith("key-")]
    import_certificates(world, options, *chain, code=code)


ONLY_PARTNER = x509.NameConstraints([x509.DNSName("partner.test")], None)
ONLY_SHOP = x509.NameConstraints([x509.DNSName("shop.partner.test")], None)
ONLY_CODE = purposes(x509.ExtendedKeyUsageOID.CODE_SIGNING)


def extensions_of(ran):
    load = x509.load_pem_x509_csr if "REQUEST" in ran.out else x509.load_pem_x509_certificate
    return [extension.value for extension in load(ran.out.encode()).extensions]


@pytest.mark.parametrize(
    ("requested", "stored", "kept"),
    [
        ([ONLY_PARTNER, ONLY_CODE], [], [ONLY_PARTNER, ONLY_CODE]),
        ([], [ONLY_PARTNER, ONLY_CODE], [ONLY_PARTNER, ONLY_CODE]),
        ([ONLY_SHOP], [ONLY_PARTNER], [ONLY_SHOP]),
        ([x509.InhibitAnyPolicy(0)], [], [x509.InhibitAnyPolicy(0)]),
    ],
)
def test_a_ca_keeps_the_limits_of_its_request_or_else_of_its_stored_certificate(root, requested, stored, kept):
    import_certificates(root, "--label issuing", ISSUING.certificate(ROOT, *stored))
    write_request(ISSUING, *requested)
    issued = root.do("key issue root request.pem --for ca")
    assert all(limit in extensions_of(issued) for limit in kept)
    assert "warning" not in issued.err
    assert not any(limit in extensions_of(root.do("key issue root request.pem --for client")) for limit in kept)


ANSWERS = x509.ExtendedKeyUsageOID.OCSP_SIGNING
MAIL = x509.ExtendedKeyUsageOID.EMAIL_PROTECTION


@pytest.mark.parametrize(
    ("requested", "stored", "granted"),
    [
        (purposes(MAIL, ANSWERS), [], [purposes(MAIL)]),
        (purposes(ANSWERS), [ONLY_CODE], [ONLY_CODE]),
    ],
)
def test_a_request_cannot_make_a_ca_the_ocsp_responder_of_its_issuer(root, requested, stored, granted):
    import_certificates(root, "--label issuing", ISSUING.certificate(ROOT, *stored))
    write_request(ISSUING, requested)
    issued = root.do("key issue root request.pem --for ca")
    assert [value for value in extensions_of(issued) if isinstance(value, x509.ExtendedKeyUsage)] == granted
    assert "asks for OCSPSigning, which hsmctl does not issue" in issued.err


def test_a_ca_that_answers_for_its_issuer_already_is_renewed_as_such(root):
    import_certificates(root, "--label issuing", ISSUING.certificate(ROOT, purposes(MAIL, ANSWERS)))
    write_request(ISSUING, purposes(MAIL, ANSWERS))
    assert purposes(MAIL, ANSWERS) in extensions_of(root.do("key issue root request.pem --for ca"))


def test_the_purposes_of_the_operator_beat_those_of_a_cas_request(root):
    write_request(ISSUING, ONLY_CODE)
    assert ONLY_CODE not in extensions_of(root.do("key issue root request.pem --for ca --for server"))


@pytest.mark.parametrize("verb", ["selfsign root --ca", "csr root"])
def test_a_root_keeps_its_own_name_constraints(world, verb):
    import_key(world, ROOT, "root", ROOT.certificate(None, ONLY_PARTNER))
    assert ONLY_PARTNER in extensions_of(world.do(f"key {verb} --subject {ROOT.subject}"))


def test_a_ca_that_asks_only_to_answer_for_its_issuer_is_not_left_without_a_limit(root):
    write_request(ISSUING, purposes(ANSWERS))
    assert "has no limit" in root.do("key issue root request.pem --for ca", 5).err


def test_the_file_of_last_year_is_a_break(world):
    import_key(world, SIGNER, "signer", SIGNER.certificate(ISSUING))
    said = import_certificates(world, "--key signer --replace", SIGNER.certificate(ISSUING, days=40)).err
    assert "expires earlier" in said


@pytest.mark.parametrize("change", [{"days": 40}, {"subject": "CN=signer,O=New"}])
def test_what_cas_often_change_is_no_reason_to_go_back(world, change):
    import_key(world, SIGNER, "signer", SIGNER.certificate(ISSUING))
    said = import_certificates(world, "--key signer --replace", SIGNER.certificate(ISSUING, **change)).err
    (warning,) = re.findall("warning: .*", said)
    assert "to go back" not in warning


def test_a_new_intermediate_is_no_warning(world):
    import_key(world, SIGNER, "signer", SIGNER.certificate(ISSUING), *CHAIN)
    second = Holder("CN=Second")
    chain = [SIGNER.certificate(second), second.certificate(ROOT)]
    said = import_certificates(world, "--key signer --replace --chain", *chain).err
    assert "warning" not in said
    assert "note: this leaves the issuer signer-ca-1" in said


def test_a_certificate_without_a_subject_is_called_so(world):
    nameless = Holder("", ca=False).certificate(ISSUING)
    assert "imported: a certificate without a subject" in import_certificates(world, "--label x", nameless).out


def test_the_copy_of_a_renewed_ca_is_named_with_the_step_that_deletes_it(world):
    import_key(world, SIGNER, "signer", SIGNER.certificate(ISSUING), *CHAIN)
    import_key(world, ISSUING, "issuing", CHAIN[0])
    said = import_certificates(
        world, "--key issuing --label issuing --replace", ISSUING.certificate(ROOT, days=900)
    ).err
    (step,) = re.findall(r"to finish, run: hsmctl (.*)", said)
    assert "warning" not in world.do(f"{step} --confirm alpha").out
    assert set(world.do("key cert list -o name").out.split()) == {"issuing", "signer", "signer-ca-2"}


@pytest.fixture
def changed_issuer(world):
    """The signer's issuer is stored again as `next`, with another key identifier. Returns what that import said."""
    import_key(world, SIGNER, "signer", SIGNER.certificate(ISSUING), *CHAIN)
    return import_certificates(world, "--label next", ISSUING.certificate(ROOT, OTHER_IDENTIFIER, days=900)).err


def test_an_issuer_that_does_not_continue_the_stored_one_is_not_advised_in_its_place(changed_issuer):
    assert "such as CN=signer, will not verify" in changed_issuer
    assert "to go back: delete next" in changed_issuer
    assert "to finish" not in changed_issuer


@pytest.mark.usefixtures("changed_issuer")
@pytest.mark.parametrize(("label", "is_refused"), [("signer-ca-1", True), ("next", False)])
def test_a_deletion_knows_which_key_identifier_a_chain_needs(world, label, is_refused):
    assert ("breaks the chain" in world.do(f"key delete {label} --dry-run", 5 * is_refused).out) is is_refused


@pytest.mark.parametrize("has_key_in_file", [True, False])
def test_an_import_warns_of_a_second_ca_with_the_same_name(world, has_key_in_file):
    import_key(world, SIGNER, "signer", SIGNER.certificate(ISSUING), *CHAIN)
    namesake = Holder(ISSUING.subject)
    tools = Holder("CN=tools", ca=False)
    chain = [tools.certificate(namesake), namesake.certificate(ROOT)]
    if has_key_in_file:
        imported = import_key(world, tools, "tools", *chain)
    else:
        imported = import_certificates(world, "--label tools --chain", *chain)
    assert "two stored CAs have the name CN=Issuing" in imported.err


@pytest.mark.parametrize("line", ["key import key.pem --for sign", "key cert import key.pem --chain"])
def test_an_import_that_stores_nothing_has_no_warning(world, line):
    import_key(world, SIGNER, "signer", SIGNER.certificate(ISSUING), *CHAIN)
    namesake = Holder(ISSUING.subject)
    tools = Holder("CN=tools", ca=False)
    import_key(world, tools, "tools", tools.certificate(namesake), namesake.certificate(ROOT))
    assert "warning" not in world.do(f"{line} --label tools --if-missing").err
