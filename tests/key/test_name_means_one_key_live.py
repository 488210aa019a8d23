"""A name means one key on a cluster, where a key-reference names any key."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.forked_runs import hsmctl
from support.key.key_sites import TOOLS, cluster_site
from support.key.name_law import (
    EVERY_VERB,
    LABELLING_LINES,
    MAIN_VERBS,
    SHAPES,
    check_labelling,
    check_shape,
    check_tool,
    run_verbs,
)

from hsmctl.base.errors import ExitCode

pytestmark = [pytest.mark.extended, pytest.mark.time_limit(1800)]  # a test runs up to sixty commands


@pytest.fixture(scope="module")
def site():
    with cluster_site() as site:
        yield site


@pytest.mark.parametrize("shape", SHAPES[1:])
def test_the_main_verbs_take_the_named_key_or_refuse(site, shape):
    check_shape(site, shape, MAIN_VERBS)


@pytest.mark.parametrize("shape", [SHAPES[0], *(pytest.param(shape, marks=pytest.mark.slow) for shape in SHAPES[1:])])
def test_every_verb_takes_the_named_key_or_refuses(site, shape):
    check_shape(site, shape)


@pytest.mark.parametrize("verb", sorted(LABELLING_LINES.keys() - {"derive"}))  # CloudHSM has no HKDF
def test_no_verb_gives_the_label_of_an_unrelated_key(site, verb):
    check_labelling(site, verb, "private" if verb == "import" else "public")


def test_the_pair_of_another_user_does_not_stop_the_own_private_key(site):
    site.plant("ec", "both-teams")
    site.key("generate ec --label both-teams --allow-duplicate --crypto-user other")
    Path("message").write_text("release")
    site.key("sign both-teams message")
    site.key("export both-teams", (ExitCode.CONFLICT,))
    site.plant("ec", "own-stranger", "both-teams")
    site.key("sign both-teams message", (ExitCode.CONFLICT,))


@pytest.mark.slow
@pytest.mark.parametrize("certified", [False, True])
@pytest.mark.parametrize("maker", TOOLS)
def test_every_verb_takes_a_key_as_another_tool_leaves_it(site, maker, certified):
    check_tool(site, maker, certified=certified)


def test_the_public_objects_of_another_user_stop_no_work_with_the_own_key(site):
    site.key("generate generic --label hook --for hmac")
    site.key("generate ec --label hook --allow-duplicate --crypto-user other")
    site.key("selfsign hook --subject CN=hook --out hook.crt --crypto-user other")
    site.key("cert import hook.crt --key hook --crypto-user other")
    site.key("generate generic --label hook --for hmac --if-missing")
    site.key("mac hook hook.crt --out hook.mac")
    site.key("verify hook hook.crt --signature hook.mac")
    site.key("rotate hook --rename-old hook-old")
    for line in ("rename 'pkcs11:object=hook;type=cert' foreign", "delete 'pkcs11:object=foreign;type=cert'"):
        ran = site.key(line)
        assert "a certificate for a key of other" in ran.out + ran.err
    assert "foreign" not in site.key("cert list --crypto-user other").out


@pytest.mark.parametrize("kind", ["ec", "rsa"])
def test_a_label_or_filter_spares_the_certificate_of_another_user(site, kind):
    name = site.plant_as("cloudhsm-cli", kind, f"shop-{kind}")
    for line in (f"delete {name}", f"rename {name} mine", f"delete --filter '{name} class:certificate'"):
        assert "it is for a key of" in site.key(f"{line} --crypto-user other", (ExitCode.CONFLICT,)).err
    site.key(f"delete --filter '{name} class:certificate'")


def test_creations_at_once_with_if_missing_make_one_pair(site):
    with ThreadPoolExecutor() as pool:
        list(pool.map(site.key, ["generate rsa --label raced --if-missing"] * 3))
    assert [row["label"] for row in site.rows()].count("raced") == 2


def attributes(site, reference):
    return site.application(f"key list --verbose --filter key-reference={reference}")["matched_keys"][0]["attributes"]


def test_twins_without_a_fingerprint_are_told_apart_by_their_references(site):
    line = "key generate-symmetric generic-secret --key-length-bytes 32 --label '' --attributes sign=true"
    first, second = (site.application(line)["key"]["key-reference"] for _ in range(2))
    assert {first, second} <= set(site.key("list").out.split())
    Path("message").write_text("release")
    assert f"key rename {second} NEW" in site.key(f"mac {second} message", (ExitCode.CONFLICT,)).err
    site.key(f"rotate {second} --label successor --disable-old")
    assert attributes(site, first)["sign"]
    assert "no record" in site.key(f"enable {first}", (ExitCode.CONFLICT,)).err
    mac = site.key(f"mac {first} message").out
    third = site.application(line)["key"]["key-reference"]
    site.key(f"delete {third} --now test")
    findings = json.loads(site.key("lint --rule KY-08 -o json").out)["data"]["findings"]
    assert {first, second} <= {finding["reference"] for finding in findings}
    site.key(f"rename {second} webhook")
    site.key("enable webhook")
    assert attributes(site, second)["sign"]
    assert third not in site.key("list").out
    assert site.key(f"mac {first} message").out == mac


def test_a_key_that_was_imported_twice_is_used_by_its_reference(site):
    site.plant("ec", "original")
    site.key("export original --out original.pem")
    site.key("sign original original.pem --out original.sig")
    line = "key import pem --path original.pem --label twice --key-type-class ec-public --attributes verify=true"
    for reference in [site.application(line)["key"]["key-reference"] for _ in range(2)]:
        site.key(f"verify {reference} original.pem --signature original.sig")


def test_a_label_that_differs_between_hsms_stops_no_verb_and_is_repaired(site):
    site.plant("aes", "inconsistent")
    bystanders = site.rows()
    names = {kind: site.plant(kind, f"split-{kind}", f"whole-{kind}")[0] for kind in ("aes", "rsa", "ec")}
    hsm = hsmctl("hsm list -o name").out.split()[-1]
    for kind, reference in names.items():
        hsmctl(f"lab fault inject key-missing --hsm {hsm} --key split-{kind}")
        site.application(f"key set-attribute --filter key-reference={reference} --name label --value moved-{kind}")
    hsmctl("lab fault clear --all")
    run_verbs(site, EVERY_VERB, names, bystanders)
    check = hsmctl(f"sync check {site.name} --via login", (ExitCode.NO,))
    (repair,) = set(re.findall(rf"hsmctl (sync repair {names['ec']} .*)", check.text))
    hsmctl(repair.replace("LABEL", "inconsistent"), (ExitCode.CONFLICT,), "already in use")
    hsmctl(repair.replace("LABEL", "whole-ec"))
    hsmctl(f"sync check {site.name} --via login")
    hsmctl(f"sync hold release {site.name} --reason repaired")


def test_what_a_cluster_is_known_to_refuse_is_refused_while_planning(site):
    site.key("generate aes --label fixed --attr destroyable=false")
    assert "cannot become true" in site.key("set fixed encrypt=false extractable=true", (ExitCode.CONFLICT,)).err
    assert "cannot change private" in site.key("set fixed private=false", (ExitCode.CONFLICT,)).err
    assert "not destroyable" in site.key("delete fixed --now test", (ExitCode.CONFLICT,)).err
    site.key("set fixed modifiable=false destroyable=true")
    site.key("delete fixed --now test")
