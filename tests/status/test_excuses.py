"""The reasons for which a cause or a verb is in no sweep are true, and the steps of other expiries are followed."""

import re
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509
from support.advice.causes import EXCUSED_CHANGES, REASONS
from support.advice.excuses import checking_excuses, unexcused_changes
from support.changes import scenes
from support.changes.scenes import END, Scene, run
from support.integration.service_world import ServiceWorld
from support.routine.jobs import MAY_BE_PARKED, PARK, UNPARK, Job, perform
from support.world import CLUSTER, NOW

from hsmctl.base.command import Command
from hsmctl.base.fix import Fix
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

PURCHASE = Command("hsm add", cluster=CLUSTER)
DAY = timedelta(days=1).total_seconds()


@pytest.mark.parametrize("cause", [Cause.SLOW, Cause.LIMIT])
@pytest.mark.parametrize(
    "remedy",
    [
        Remedy(fix=Fix(command=PURCHASE)),
        Remedy(suggestion=Fix(says="wait, or run " + PURCHASE)),
        Remedy(steps=(NextStep(StepAction.REPAIR, "", "", PURCHASE),)),
    ],
)
def test_an_excuse_covers_no_change_that_it_does_not_name(cause, remedy):
    problem = Problem(topic=StatusTopic.HSM, severity=StatusSeverity.WARNING, cause=cause, brief="", says="")
    assert not list(unexcused_changes([problem]))
    assert list(unexcused_changes([replace(problem, remedy=remedy)]))


@pytest.mark.extended
def test_an_untrue_excuse_fails_the_test_that_prints_the_step(tmp_path, monkeypatch):
    monkeypatch.setitem(REASONS, Cause.HELD, "its step only reads")
    with Scene("", (scenes.HOLD,)).set_up(tmp_path / "scene") as world:  # noqa: SIM117
        with pytest.raises(AssertionError, match="HELD prints `sync hold release`"), checking_excuses():
            run(world, "status")


def test_only_a_cause_without_a_scene_has_excused_changes():
    assert EXCUSED_CHANGES.keys() <= REASONS.keys()


@pytest.mark.extended
def test_the_step_for_an_old_hsm_type_starts_its_migration(tmp_path):
    with Scene("", (scenes.old_type,)).set_up(tmp_path / "scene") as world:
        (step,) = re.findall(r"next: hsmctl (cluster modify .*)", run(world, "status").out)
        ran = run(world, f"{step} {END}")
    assert ran.code == 0, ran.err
    assert world.plane.held[CLUSTER].hsm_type == "hsm2m.medium"


@pytest.mark.extended
def test_the_step_for_an_expiring_backup_keeps_the_keys_of_a_parked_cluster(tmp_path):
    world = Job("parked", (), (MAY_BE_PARKED, PARK)).prepare(tmp_path)
    world.plane.backup_list = tuple(replace(backup, never_expires=False) for backup in world.plane.backup_list)
    world.clock.sleep((world.orders.backup_retention_days - 3) * DAY)
    (step,) = re.findall(r"next: hsmctl (backup retain .*)", world.type("status").out)
    perform(world, step)
    assert max(reversed(world.plane.backup_list), key=lambda backup: backup.created).never_expires
    world.clock.sleep(30 * DAY)
    perform(world, "status")
    perform(world, UNPARK)


@pytest.mark.extended
@pytest.mark.parametrize("line", ["key cert import ca-cert.pem --label new", "key import both.pem --label new"])
def test_a_stored_certificate_raises_no_alarm_until_it_is_due(line, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    files = scenes._files()
    Path("ca-cert.pem").write_bytes(files["ca-cert.pem"])
    Path("both.pem").touch(0o600)
    Path("both.pem").write_bytes(files["ca-key.pem"] + files["ca-cert.pem"])
    lifetime = x509.load_pem_x509_certificate(files["ca-cert.pem"]).not_valid_after_utc - NOW
    world = ServiceWorld(tmp_path)
    with world.real.stack:
        world.as_cloudhsm()
        world.do(line)
        world.do("status")
        world.clock.sleep(lifetime.total_seconds() - 5 * DAY)
        assert "hsmctl key cert import" in world.run("status").out
