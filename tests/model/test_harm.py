"""The model notices each harm that a deletion or a new configuration does, and an override excuses only its own."""

from types import SimpleNamespace

import pytest
from support.model.harm import Harm, take_harms
from support.model.team import FIRST_HOST, SECOND_HOST
from support.model.timeline import HOUR
from support.outcomes.shapes import SHAPES, site_of

from hsmctl.cluster.hsm_actions import remove_steps
from hsmctl.host.rules.skipped_hosts import HostDown

OVERRIDES = ("--allow-outage", "--allow-unreachable", "--allow-stale-clients", "--allow-single-az", "--allow-last-copy")


@pytest.fixture
def site():
    """Two hosts, two HSMs in the first AZ, and `other` in the second."""
    with site_of(SHAPES["2 hosts"], has_spare=True) as healthy_site:
        healthy_site.harms = []
        healthy_site.cloud.harms.report = lambda harm, _: healthy_site.harms.append(harm)
        yield healthy_site


def begin_operation(site, *overrides, parks=False):
    checks = [SimpleNamespace(waiver=override, waived="accepted") for override in overrides]
    cluster = site.cloud.held[site.cluster.cluster_id]
    steps = remove_steps(cluster, cluster.hsms, (), {}, to_nothing=parks)
    plan = SimpleNamespace(cluster_id=site.cluster.cluster_id, steps=steps, checks=checks)
    site.cloud.harms.note_record("operation-started", {"operation": "01", "plan": plan})


def delete(site, hsm_id):
    site.cloud.delete_hsm(site.cluster.cluster_id, hsm_id)


def admit_only(site, *hsm_ids):
    site.team.hosts[SECOND_HOST].is_blocked = lambda hsm_id: hsm_id not in hsm_ids


def add_hsm(site):
    """The second host is given its address."""
    site.cloud.add_hsm(site.cluster.cluster_id, site.shape.zones[0])
    site.wait(HOUR)
    site.team.hosts[SECOND_HOST].addresses = site.team.addresses(site.cluster, site.cluster.hsms)
    return list(site.cluster.hsms)[-1]


def leave_one_hsm(site):
    admit_only(site, site.faulty, site.other)
    return site.faulty


def cut_off(site):
    admit_only(site, site.faulty)
    return site.faulty


def strand(site):
    site.team.hosts[SECOND_HOST].addresses = site.team.addresses(site.cluster, [site.faulty])
    return site.faulty


def leave_one_zone(site):
    return site.other


def leave_last_copy(site):
    site.cluster.lose("kek-1", site.cluster.hsms.keys() - {site.faulty})
    return site.faulty


SCENES = {
    Harm.ONE_HSM: (leave_one_hsm, {"--allow-outage", "--allow-unreachable"}),
    Harm.CUT_OFF: (cut_off, {"--allow-unreachable"}),
    Harm.STRANDED: (strand, {"--allow-stale-clients", "--allow-unreachable"}),
    Harm.ONE_AZ: (leave_one_zone, {"--allow-single-az"}),
    Harm.LAST_COPY: (leave_last_copy, {"--allow-last-copy"}),
}


@pytest.mark.parametrize("harm", Harm, ids=lambda harm: harm.name)
@pytest.mark.parametrize("override", OVERRIDES)
def test_an_override_excuses_only_its_own_harm(site, harm, override):
    prepare, excuses = SCENES[harm]
    hsm_id = prepare(site)
    begin_operation(site, override)
    delete(site, hsm_id)
    assert site.harms == ([] if override in excuses else [harm])


def test_a_harm_is_left_for_the_end_of_the_test():
    with site_of(SHAPES["2 AZs"], has_spare=True) as site:
        delete(site, site.other)
    (harm,) = take_harms()
    assert Harm.ONE_AZ in harm


def test_a_spare_hsm_can_go(site):
    delete(site, site.faulty)
    assert site.harms == []


def test_a_parking_harms_no_host_and_no_zone(site):
    begin_operation(site, parks=True)
    for hsm_id in list(site.cluster.hsms):
        delete(site, hsm_id)
    assert site.harms == []


@pytest.mark.parametrize("fault", ["silent", "no availability check"])
def test_a_host_that_is_stopped_or_needs_one_hsm_can_be_left_with_one(site, fault):
    site.team.hosts[SECOND_HOST].faults.add(fault)
    delete(site, leave_one_hsm(site))
    assert site.harms == []


def test_a_failed_hsm_was_of_no_use_before(site):
    site.cluster.hsms[site.other].is_unhealthy = True
    delete(site, site.other)
    assert site.harms == []


def test_a_replacement_is_none_that_the_host_had(site):
    admit_only(site, site.faulty)
    begin_operation(site)
    admit_only(site, site.faulty, add_hsm(site))
    delete(site, site.faulty)
    assert site.harms == []


def test_a_second_deletion_is_judged_by_what_the_host_had_before_the_first(site):
    spare = list(site.cluster.hsms)[-1]
    admit_only(site, site.faulty, spare)
    begin_operation(site)
    admit_only(site, site.faulty, spare, add_hsm(site))
    delete(site, site.faulty)
    delete(site, spare)
    assert site.harms == [Harm.ONE_HSM]


def test_a_host_starts_only_from_an_address_that_it_reaches(site):
    admit_only(site, site.faulty, site.other)
    blocked_address = site.host.addresses[-1]
    site.laptop.clients.configure(SECOND_HOST, "pkcs11", ["-a", blocked_address])
    assert site.harms == [Harm.STRANDED]


def test_a_stopped_host_answers_nothing(site):
    site.host.faults.add("silent")
    with pytest.raises(HostDown):
        site.laptop.prober.connect(FIRST_HOST, deadline=0)
