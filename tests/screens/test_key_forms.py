"""What the forms for keys offer, suggest and pass on, without a running app."""

from dataclasses import replace

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, pkcs12
from support.command_run import hsmctl
from support.token import token_fake
from support.world import HSMS, World, aes, aws_context, three_hsms

from hsmctl.app import forms
from hsmctl.app.form_choices import choice_words
from hsmctl.app.form_fields import command_line, prepare_initial_form
from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.base.settings.hints import ADD_CLIENT, SET_CUSTOMER_CA, SET_PRICE
from hsmctl.change.rules.precondition import Precondition
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.registry import layout_for
from hsmctl.screens.state.commands.key_actions import why_unfit_for
from hsmctl.screens.state.content.key_rows import NOT_COMPARED, KeyGroupRow
from hsmctl.screens.state.words.window_wording import WindowWording
from hsmctl.screens.widgets.plan_text import check_lines
from hsmctl.token.rules.key import Identity, Key, KeyKind, ObjectClass
from hsmctl.token.rules.key_pairs import KeyGroup
from hsmctl.token.rules.key_purpose import PURPOSE_WORDS, USES, attributes_for

pytestmark = pytest.mark.extended


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def _filled_in(
    verb,
    key_type="RSA",
    /,
    *,
    object_class=ObjectClass.PRIVATE,
    cluster=None,
    curve=None,
    others=(),
    **entered,
):
    key = Key(identity=Identity(object_class, b"1", b"web-09"), key_type=key_type, curve=curve)
    rows = [KeyGroupRow(KeyGroup(key), Mark.REPORTED, "", NOT_COMPARED, (), (None,))]
    command = forms.form(["key", verb])
    filled = {name: ("web-09",) for name in ("key", "keys") if command.field(name)}
    connection = World().hsmctl()
    situation = FormSituation(
        form=command, connection=connection, cluster=cluster, filled=filled, selected=rows, rows=[*rows, *others]
    )
    given = {**filled, **{name: (text,) for name, text in entered.items()}}
    form = prepare_initial_form(layout_for(situation), given)
    values = {**{field.name: (field.preset,) for field in form.shown}, **given}
    form.check(values)
    return form, command_line(command, form.arguments(values)).removeprefix(f"hsmctl key {verb} ")


def test_sign_offers_only_the_algorithms_of_the_key():
    assert _filled_in("sign", file="a")[0]["algorithm"].choices == ("rsa-pkcs", "rsa-pss")
    assert _filled_in("sign", "EC", file="a")[1] == "web-09 a --out a.sig --algorithm ecdsa --der"
    assert "--der" not in _filled_in("sign", "EC", file="a", ecdsa_format="raw")[1]


@pytest.mark.parametrize(
    ("verb", "key_type", "mode", "offered"),
    [("sign", "EC", "FIPS", False), ("sign", "EC", "NON_FIPS", True), ("sign", "RSA", "FIPS", True)],
)
def test_sha1_is_not_offered_for_ecdsa_in_fips_mode(verb, key_type, mode, offered):
    form, _ = _filled_in(verb, key_type, cluster=replace(three_hsms(), mode=mode), file="a")
    assert ("sha1" in form["digest"].choices) == offered


@pytest.mark.parametrize(
    ("mechanisms", "kinds"), [(("AES_KEY_GEN", "EC_KEY_PAIR_GEN"), {"aes", "ec"}), ((), set(KeyKind))]
)
def test_generate_offers_the_types_that_the_token_lists(monkeypatch, mechanisms, kinds):
    monkeypatch.setattr(token_fake, "OFFERED", mechanisms)
    world = World()
    world.tokens.held["dev"] = []
    token = TokenEntry(name="dev", module="/p")
    connection = world.hsmctl(Context(name="soft", tokens=(token,), user="u", password=Source(SourceKind.PROMPT)))
    situation = FormSituation(form=forms.form(["key", "generate"]), connection=connection, filled={"replica": ("dev",)})
    assert set(prepare_initial_form(layout_for(situation), {})["kind"].choices) == kinds


def test_verify_leaves_the_format_of_a_signature_to_the_command():
    assert _filled_in("verify", "EC", file="a")[1] == "web-09 a --signature a.sig --algorithm ecdsa"


def test_no_file_is_overwritten(tmp_path):
    (tmp_path / "a.sig").touch()
    assert "--out a-2.sig" in _filled_in("sign", file="a")[1]
    with pytest.raises(UsageError, match="exists"):
        _filled_in("sign", file="a", out="a.sig")


def test_the_subject_is_put_together_from_its_parts():
    _, line = _filled_in("csr", common_name="a.example", organization="A, Inc.", country="de")
    assert line == r"web-09 --subject 'CN=a.example,O=A\, Inc.,C=DE' --host a.example --out web-09.csr"
    with pytest.raises(UsageError, match="two letters"):
        _filled_in("csr", common_name="a", country="Germany")


def test_rotate_passes_on_what_becomes_of_the_old_key():
    assert _filled_in("rotate")[1] == "web-09 --label web-10"
    assert _filled_in("rotate", old_key="disable")[1] == "web-09 --label web-10 --disable-old"
    assert _filled_in("rotate", old_key="rename")[1] == "web-09 --rename-old web-09-old"


def test_import_asks_for_the_type_of_plain_bytes(tmp_path):
    (tmp_path / "kek.bin").write_bytes(bytes(range(128, 160)))
    assert _filled_in("import", file="kek.bin", kind="aes")[1] == "kek.bin --kind aes --label kek"
    with pytest.raises(UsageError, match="Type: a value is required"):
        _filled_in("import", file="kek.bin")


@pytest.mark.parametrize("verb", ["import", "cert import"])
def test_a_passphrase_is_asked_by_the_ui_and_not_on_the_terminal_under_it(tmp_path, verb):
    def ask(prompt):
        raise UsageError(prompt, "asked in a window", "")

    key = ec.generate_private_key(ec.SECP256R1())
    keystore = pkcs12.serialize_key_and_certificates(b"a", key, None, None, BestAvailableEncryption(b"secret"))
    (tmp_path / "a.p12").write_bytes(keystore)
    form = forms.form(["key", *verb.split()])
    with pytest.raises(UsageError, match="asked in a window"):
        forms.fill(World().hsmctl(ask=ask), form, {"file": ("a.p12",), "label": ("a",)})


def test_a_plain_token_has_no_users_to_share_with():
    form, _ = _filled_in("generate", kind="ec")
    assert form["share_with"].hidden
    assert form["label"].suggested.startswith("ec-")


@pytest.mark.parametrize("verb", ["disable", "enable", "delete"])
def test_no_box_offers_the_half_of_a_pair_that_the_screen_has_chosen(verb):
    form, line = _filled_in(verb)
    assert form["pair"].hidden
    assert line == "web-09"


@pytest.mark.parametrize(
    ("object_class", "unknown", "public_uses", "usage"),
    [
        (ObjectClass.PRIVATE, ("verify", "decrypt"), (), "disabled"),
        (ObjectClass.PRIVATE, ("sign",), (), ""),
        (ObjectClass.PRIVATE, (), ("verify",), ""),
        (ObjectClass.CERTIFICATE, (), (), ""),
    ],
)
def test_only_a_key_whose_uses_are_all_reported_off_is_called_disabled(object_class, unknown, public_uses, usage):
    key = Key(identity=Identity(object_class, b"1", b"web"), key_type="EC", unknown=frozenset(unknown))
    public = Key(
        identity=Identity(ObjectClass.PUBLIC, b"1", b"web"),
        key_type="EC",
        attributes=frozenset(public_uses),
        unknown=frozenset({"sign", "derive", "encrypt", "wrap"}),
    )
    assert KeyGroupRow(KeyGroup(key, (public,)), Mark.REPORTED, "", NOT_COMPARED, (), (None, None)).usage == usage


def test_a_plan_keeps_the_spelling_of_a_label():
    checks = [Precondition(what=what, holds=True, key_label="old") for what in ("old is disabled", "nobody uses old")]
    assert [line[-1][0].strip() for line in check_lines(checks, 80)] == ["old is disabled", "Nobody uses old"]


def test_a_cipher_fits_the_key_and_decrypting_spares_the_original(tmp_path):
    (tmp_path / "a.txt").touch()
    assert _filled_in("encrypt", file="a.txt")[1] == "web-09 a.txt --out a.txt.enc --algorithm rsa-oaep"
    _, line = _filled_in("decrypt", "AES", file="a.txt.enc", algorithm="aes-gcm")
    assert line == "web-09 a.txt.enc --out a-2.txt --algorithm aes-gcm"


def test_the_only_cipher_that_fips_mode_has_is_no_guess():
    assert "rsa-oaep" in _filled_in("decrypt", cluster=replace(three_hsms(), mode="FIPS"), file="a.enc")[1]


def test_export_names_the_file_after_the_key_and_the_format():
    assert _filled_in("export", encoding="der")[0]["out"].suggested == "web-09.der"


def _secret_row(label, attributes):
    key = replace(aes(label), attributes=frozenset(attributes.split()))
    return KeyGroupRow(KeyGroup(key), Mark.REPORTED, "", NOT_COMPARED, (), (None,))


def test_sign_suggests_the_hash_of_the_curve():
    assert "--hash sha512" in _filled_in("sign", "EC", curve="P-521", file="a")[1]


def test_wrap_lists_only_keys_that_wrap():
    form, line = _filled_in("wrap", others=[_secret_row("kek", "wrap"), _secret_row("data", "encrypt")])
    assert [pick.value for pick in form["by"].picks] == ["kek"]
    assert line == "web-09 --by kek --out web-09.wrapped"


@pytest.mark.parametrize(("way", "label"), [("key", "Wrapping key"), ("partner", "Public key")])
def test_wrap_requires_one_wrapping_key(way, label):
    with pytest.raises(UsageError, match=f"{label}: a value is required"):
        _filled_in("wrap", way=way)


@pytest.mark.parametrize(
    ("verb", "entered", "flagged"),
    [
        ("generate", {}, {}),
        ("generate", {"extractable": "yes"}, {"extractable": "is extractable"}),
        ("generate", {"kind": "ec", "size": "secp256k1"}, {"size": "uses the curve"}),
        ("generate", {"attribute_settings": "wrap=true"}, {"attribute_settings": "wrap"}),
        ("generate", {"kind": "ec", "purpose": "ca"}, {"label": "without approvals"}),
        ("generate", {"kind": "ec", "purpose": "ca", "use_quorum": "2"}, {}),
        ("import", {"file": "a.pem", "extractable": "yes"}, {"extractable": "is extractable"}),
        ("set", {"attributes": "extractable=true"}, {"attributes": "is extractable"}),
    ],
)
def test_a_choice_that_lint_will_flag_says_so(verb, entered, flagged):
    form, _ = _filled_in(verb, cluster=three_hsms(), **entered)
    remarks = {field.name: field.remark[1] for field in form.shown if field.remark}
    assert {name for name, text in remarks.items() if "Keys will warn" in text} == set(flagged)
    assert all(words in remarks[name] for name, words in flagged.items())


@pytest.mark.parametrize(("kind", "name"), [("aes", "MAC"), ("generic", "MAC"), ("rsa", "Signing")])
def test_a_secret_key_is_not_offered_for_signing_code(kind, name):
    form, _ = _filled_in("generate", kind=kind)
    assert choice_words(form["purpose"], "sign")[0] == name


@pytest.mark.parametrize("use", USES)
def test_every_use_is_a_purpose(use):
    assert use in _filled_in("generate", purpose=use)[0]["purpose"].choices
    assert attributes_for(KeyKind.AES, PURPOSE_WORDS[use])["secret"][use]


@pytest.mark.parametrize(
    ("attributes", "fitting"),
    [("sign", "mac disable"), ("encrypt extractable", "export wrap encrypt disable"), ("", "enable")],
)
def test_actions_fit_a_secret_key(attributes, fitting):
    commands = ("csr", "export_certificate", "mac", "export", "wrap", "encrypt", "disable", "enable")
    assert [name for name in commands if not why_unfit_for(_secret_row("a", attributes), name)] == fitting.split()


@pytest.mark.parametrize(
    ("command", "hint", "shown"),
    [
        ("key sign", "use --hash sha384, and verify", 'set "Hash" to sha384, and verify'),
        ("key generate", "--label NAME", 'fill in "Label"'),
        (
            "key generate",
            "choose another, or use --allow-duplicate",
            'choose another, or tick "Allow duplicate" under Advanced',
        ),
        ("key generate", "run cloudhsm-cli key list --label a", "run cloudhsm-cli key list --label a"),
        ("cluster up", ADD_CLIENT, 'add a client host: fill in "New client host"'),
        ("cluster up", SET_PRICE, 'to see the amount: in the configuration file, set "Price per hour"'),
        ("cluster up", "change it anyway: --break-glass REASON", "change it anyway: :arm REASON"),
        ("key generate", "aws sso login --profile a", "aws sso login --profile a"),
        ("client add", "give --ca FILE, or " + SET_CUSTOMER_CA, 'fill in "CA certificate"'),
    ],
)
def test_a_message_names_the_field_in_the_place_of_an_option_or_a_setting(command, hint, shown):
    connection = World().hsmctl(replace(aws_context(), subnets=("subnet-1",)))
    form = prepare_initial_form(layout_for(FormSituation(form=forms.form(command.split()), connection=connection)), {})
    assert WindowWording(fields=form.fields).error_text(UsageError("refused", "", hint)) == f"refused · {shown}"


def test_a_private_key_derives_with_the_public_key_of_a_peer():
    assert _filled_in("derive", "EC", peer="a.pem")[1] == "web-09 --peer a.pem --out web-09.secret"
    with pytest.raises(UsageError, match="Public key: a value is required"):
        _filled_in("derive", "EC")


@pytest.mark.parametrize(("result", "option"), [("key", "--label web-09-derived"), ("file", "--out web-09.secret")])
def test_a_secret_key_derives_either_a_key_or_a_file(result, option):
    _, line = _filled_in("derive", "GENERIC", object_class=ObjectClass.SECRET, result=result)
    assert line == f"web-09 --hkdf sha256 {option}"


def test_set_offers_only_what_fits_the_key():
    form, _ = _filled_in("set", "EC", attributes="id=01")
    assert [pick.value for pick in form["attributes"].picks] == ["sign=true", "derive=true"]
    assert form["pair"].hidden


@pytest.mark.parametrize("verb", ["share", "unshare"])
def test_sharing_asks_only_for_the_users(verb):
    form, _ = _filled_in(verb, users="bob")
    assert [field.label for field in form.shown if not field.rare] == ["Users"]


def test_the_command_line_says_what_a_missing_value_is():
    assert command_line(forms.form(["key", "share"]), {}).endswith("--with USER")


@pytest.mark.parametrize(
    ("verb", "entered", "shown"),
    [
        ("derive", {"result": "key"}, "web-09-derived"),
        ("derive", {"result": "file"}, "web-09.secret: 32 bytes"),
        ("set", {"attributes": "sign=true"}, "Done: Change web-09"),
    ],
)
def test_a_token_accepts_what_the_form_submits(verb, entered, shown, tmp_path):
    world = World(keys=(aes("web-09"),))
    tokens = (TokenEntry(name=HSMS[0], module="/lib/hkdf.so"),)
    _, line = _filled_in(verb, "AES", object_class=ObjectClass.SECRET, **entered)
    ran = hsmctl(world, "key", verb, *line.split(), context=replace(aws_context(), tokens=tokens), folder=tmp_path)
    assert ran.code == 0, ran.err
    assert shown in ran.out


def test_the_form_shares_a_key(tmp_path):
    world = World(keys=(aes("web-09"),))
    cluster = world.consoles.cluster
    for users in cluster.users.values():
        users["bob"] = users["crypto_user"]
    attributes = {"class": "secret-key", "label": "web-09", "id": f"0x{aes('web-09').identity.key_id.hex()}"}
    key = ReportedKey(reference="0x01", label="web-09", object_class="secret-key", coverage="full")
    cluster.keys = (replace(key, owners={"crypto_user": "full"}, attributes=attributes),)
    _, line = _filled_in("share", "AES", object_class=ObjectClass.SECRET, users="bob")
    ran = hsmctl(world, "key", "share", *line.split(), folder=tmp_path)
    assert cluster.keys[0].shared == {"bob": "full"}, ran.err
