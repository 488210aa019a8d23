"""`lab up --hardened` is healthy, and the jobs that need MFA, approvals or a certificate work there.

tests/slow/test_hardening.py follows the whole manual, and the audit's advice.
"""

from collections.abc import Iterator

import pytest
from support.access.approvers import approvers
from support.access.hardened_cluster import assert_hardened, create_keys_to_wrap, hardening_page
from support.forked_runs import data, hsmctl, shell
from support.lab.rehearsal import Rehearsal, rehearsal
from support.shown_output import compares_output

pytestmark = [pytest.mark.extended, pytest.mark.xdist_group("hardened")]


@pytest.fixture(scope="module")
def lab() -> Iterator[Rehearsal]:
    with rehearsal("--hardened --hsms 1 --azs 1 --clients 2 --seed-keys 1") as hardened_lab, approvers():
        yield hardened_lab


def test_a_locked_approver_is_unlocked_and_keeps_mfa_and_the_registration(lab):
    (hsm_id,) = data("hsm list", "[].hsm_id")
    hsmctl(f"lab fault inject user-locked --user bob --hsm {hsm_id}")
    hsmctl("user unlock bob --bundle unlock.json")
    assert_hardened()


@compares_output("hardening", "Trust a wrapping key")
def test_a_wrapping_key_is_trusted_as_the_manual_says(lab):
    create_keys_to_wrap()
    page = hardening_page(lab, "trusted=true")
    page.run("wrap_with_trusted")
    assert "type=secret-key' trusted=true" in page.type(page.steps[-1].text, 7).text
    page.follow()
    assert (lab.folder / "records.wrapped").exists()


def test_a_key_that_does_not_fit_its_certificate_is_refused(lab):
    certificate = lab.installation("app1").etc / "client.crt"
    other_key = lab.installation("app2").etc / "client.key"
    line = f"client configure app1 --client-cert {certificate} --client-key {other_key}"
    hsmctl(line, (5,), "it is not the key of the certificate")


def test_the_lab_revokes_its_own_rule_as_the_audit_advises(lab):
    (fix,) = data("posture check --rule NW-01", "rules[0].observations[].fix", (1,))
    shell(fix)
    hsmctl("posture check --rule NW-01")
