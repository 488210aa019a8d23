"""A name means one key on a SoftHSM token, in every verb."""

from pathlib import Path

import pytest
from support.command_parameters import EVERY
from support.key.key_sites import TOOLS, token_site
from support.key.name_law import LABELLING_LINES, LINES, SHAPES, check_labelling, check_shape, check_tool

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

KEY_PARAMETERS = [(path.removeprefix("key "), parameter) for path, _, parameter in EVERY if path.startswith("key ")]


@pytest.fixture
def site(tmp_path):
    with token_site(tmp_path) as site:
        yield site


@pytest.mark.sample(law=6)
def test_every_verb_that_takes_a_key_has_a_line():
    assert {verb for verb, parameter in KEY_PARAMETERS if parameter.name in ("key", "keys", "by")} == set(LINES)


@pytest.mark.sample(law=6)
def test_every_verb_that_gives_a_label_has_a_line_and_the_override():
    labelling = {verb for verb, parameter in KEY_PARAMETERS if parameter.name == "label"} | {"copy"}
    assert labelling == {*LABELLING_LINES, "cert import"}  # a certificate is meant to have the label of a key
    assert labelling == {verb for verb, parameter in KEY_PARAMETERS if parameter.name == "allow_duplicate"}


@pytest.mark.sample(law=6, cases=["doubled*"])
@pytest.mark.parametrize("shape", SHAPES)
def test_every_verb_takes_the_named_key_or_refuses(site, shape):
    check_shape(site, shape)


@pytest.mark.sample(law=6, cases=["secret"])
@pytest.mark.parametrize("holder", ["secret", "private", "public"])
def test_no_verb_gives_the_label_of_an_unrelated_key(site, holder):
    for verb in LABELLING_LINES:
        check_labelling(site, verb, holder)


@pytest.mark.parametrize("kind", ["rsa", "ec"])
def test_the_true_other_half_may_share_the_label(site, kind):
    _, public = site.plant(kind, "web")
    site.plant("aes", "kek")
    site.key("export web --out web.pem")
    site.key("wrap web --by kek --out web.wrapped")
    site.key(f"delete {public}")
    site.key("import web.pem --label web")
    site.key("delete web --now test")
    site.key(f"unwrap web.wrapped --by kek --kind {kind} --label web")
    assert site.key("export web").out == Path("web.pem").read_text()


def test_a_certificate_keeps_its_label_from_another_key(site):
    site.plant("rsa", "web")
    site.plant("rsa", "next")
    site.key("selfsign web --subject CN=web --out web.crt")
    site.key("cert import web.crt --key web")
    site.key("export next --out next.pem")
    site.key("delete web --pair --now test")
    site.key("import next.pem --label web", (ExitCode.CONFLICT,))
    site.key("rename next web", (ExitCode.CONFLICT,))
    site.key("generate ec --label web --extractable", on="beta")
    assert "already in use" in site.key("copy web", (ExitCode.CONFLICT,), "beta").err
    site.key("rename next web --allow-duplicate")
    assert site.key("export web").out == Path("next.pem").read_text()


@pytest.mark.parametrize("kind", ["rsa", "ec", "ed25519"])
def test_a_rename_joins_a_certificate_only_with_its_own_pair(site, kind):
    for label in ("own", "other"):
        site.key(f"generate {kind} --label {label} --for sign")
    site.key("selfsign own --subject CN=web --out web.crt")
    site.key("cert import web.crt --key own --label web")
    site.key("rename other web", (ExitCode.CONFLICT,))
    site.key("rename web other", (ExitCode.CONFLICT,))
    site.key("rename web own --dry-run")
    site.key("rename own web --pair")


@pytest.mark.parametrize("chain", ["", "--chain"])
def test_an_imported_certificate_gets_only_a_label_that_its_own_pair_has(site, chain):
    for label in ("own", "other"):
        site.key(f"generate ec --label {label} --for sign")
    site.key("selfsign own --subject CN=web --out web.crt")
    site.key(f"cert import web.crt --label other {chain}", (ExitCode.CONFLICT,))
    site.key("rename other own --pair --allow-duplicate")
    site.key(f"cert import web.crt --label own {chain}")


@pytest.mark.parametrize("kind", ["aes", "rsa", "ec"])
def test_lint_reports_unrelated_keys_under_one_label(site, kind):
    site.plant("ec", "stranger", "web")
    site.plant("ec", "pair")
    assert "same label" not in site.key("lint --rule KY-08").out
    site.plant(kind, "web", "own")
    assert "web has the same label as a public-key" in site.key("lint --rule KY-08").out


def test_a_copy_follows_a_rotation_by_the_printed_advice(site):
    site.key("generate ec --label web --extractable")
    site.key("copy web")
    site.key("rotate web --rename-old retired")
    advice = site.key("copy web", (ExitCode.CONFLICT,)).err.rpartition("hsmctl ")[2]
    assert site.run(advice.replace("OLD", "retired")).code == ExitCode.OK
    site.key("copy web")
    assert site.key("export web", on="beta").out == site.key("export web").out


def test_a_doubled_label_is_neither_copied_nor_taken_over(site):
    (name,) = site.plant("aes", "web")
    site.plant("ec", "web")
    assert "already in use" in site.key("copy --filter web", (ExitCode.CONFLICT,)).err
    assert "already in use" in site.key(f"rotate {name} --rename-old retired", (ExitCode.CONFLICT,)).err
    site.key(f"rotate {name} --rename-old retired --allow-duplicate")


@pytest.mark.parametrize(("kind", "warns"), [("aes", True), ("ec", False)])
def test_a_needless_pair_option_gets_a_warning(site, kind, warns):
    site.plant(kind, "web")
    ran = site.key("disable web --pair")
    assert ("--pair has no effect" in ran.out + ran.err) is warns


@pytest.mark.parametrize("certified", [False, True])
@pytest.mark.parametrize("maker", TOOLS)
def test_every_verb_takes_a_key_as_another_tool_leaves_it(site, maker, certified):
    check_tool(site, maker, certified=certified)
