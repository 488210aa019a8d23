"""The exporter logs what changes, starts its checks on time, keeps its targets, and follows its configuration."""

import logging
from dataclasses import replace
from datetime import timedelta
from urllib.request import urlopen

import pytest
from support.command_run import hsmctl
from support.status.alert_situations import (
    AWS_FAILS,
    CLOUDWATCH_FAILS,
    SITUATIONS,
    THROTTLED,
    check_keys,
    delete_cluster,
    estate_with,
    world_with,
)
from support.world import CLUSTER, HSMS, World
from support.world_faults import FAULTS, USER

from hsmctl import __version__
from hsmctl.base.secret import Source, SourceKind
from hsmctl.status.batch_reader import BatchReader
from hsmctl.status.io.known_clusters import KnownClusters
from hsmctl.status.periodic_sync import PeriodicSyncChecks
from hsmctl.status.problem_log import ProblemLog
from hsmctl.status.region_collector import LISTING, RegionCollector
from hsmctl.status.status import StatusChecks, StatusOptions

LABELS = {"context": "prod", "region": "eu-central-1"}
TITLE = f"prod/eu-central-1: lab ({CLUSTER}): "
SERVE = ("metrics", "serve", "--listen", "127.0.0.1:0")
EVERY = timedelta(minutes=2)


def statuses_of(*changes):
    world = world_with(*changes)
    return world.hsmctl(world.context).use(StatusChecks).read_statuses(StatusOptions())


@pytest.fixture
def lines():
    return []


@pytest.fixture
def log(lines):
    return ProblemLog(LABELS, lambda _level, text, **_: lines.append(text))


def test_a_problem_is_logged_when_it_begins_and_when_its_end_is_seen(log, lines):
    failed = statuses_of(FAULTS["node-down"])
    log.note_clusters(failed)
    log.note_clusters(failed)
    log.note_failure(THROTTLED)
    log.note_failure(THROTTLED)
    log.note_clusters(statuses_of(CLOUDWATCH_FAILS))
    log.note_clusters(failed)
    log.note_clusters(statuses_of())
    sentence = f"{HSMS[1]} is unhealthy"
    assert [line for line in lines if sentence in line] == [f"{TITLE}critical: {sentence}", f"{TITLE}ended: {sentence}"]
    assert [line for line in lines if " be read" in line and TITLE not in line] == [
        "prod/eu-central-1: could not be read: AWS: it throttles requests",
        "prod/eu-central-1: can be read again",
    ]


def test_a_deleted_cluster_is_logged_once(log, lines):
    log.note_clusters(statuses_of())
    log.note_clusters(statuses_of(delete_cluster))
    log.note_clusters(statuses_of(delete_cluster))
    assert lines == [f"{TITLE}the cluster is gone, and so are its problems"]


def test_a_healthy_cluster_has_no_blind_spot():
    (status,) = statuses_of()
    assert status.blind_spots == ()


@pytest.mark.parametrize("name", [name for name, situation in SITUATIONS.items() if situation.hides is not AWS_FAILS])
def test_what_a_failed_read_hides_lies_in_a_blind_spot(name):
    situation = SITUATIONS[name]
    (seen,) = statuses_of(*situation.causes)
    (hidden,) = statuses_of(*situation.causes, situation.hides)
    listed = {problem.identity for problem in hidden.problems}
    vanished = [problem for problem in seen.problems if problem.identity not in listed]
    assert [problem.says for problem in vanished if not any(spot.hides(problem) for spot in hidden.blind_spots)] == []


@pytest.mark.parametrize(
    ("change", "is_hidden"),
    [
        (FAULTS["node-down"], True),
        (FAULTS["hsm-degraded"], True),
        (estate_with(sick={HSMS[1]}), True),
        (estate_with(sick={HSMS[0]}), False),
    ],
)
def test_a_gap_in_counts_is_unseen_while_its_hsm_has_failed(change, is_hidden):
    (seen,) = statuses_of(FAULTS["key-missing"])
    (later,) = statuses_of(change)
    assert any(spot.hides(seen.problems[0]) for spot in later.blind_spots) == is_hidden


def test_a_stored_problem_is_not_kept_for_a_second_day():
    (seen,) = statuses_of(FAULTS["key-missing"], check_keys)
    (later,) = statuses_of(FAULTS["key-missing"], check_keys, lambda world: world.clock.sleep(25 * 3600))
    assert not any(spot.hides(seen.problems[0]) for spot in later.blind_spots)


def with_password_file(world, tmp_path, mode):
    file = tmp_path / "password"
    file.write_text(world.consoles.cluster.users[HSMS[0]][USER].password)
    file.chmod(mode)
    return replace(world.context, password=Source(SourceKind.FILE, (str(file),)))


def test_a_check_that_cannot_log_in_logs_the_reason(tmp_path):
    world = world_with()
    context = with_password_file(world, tmp_path, 0o640)
    ran = hsmctl(world, *SERVE, "--count", "1", "--sync-every", "5m", context=context)
    (line,) = [line for line in ran.err.splitlines() if "did not pass" in line]
    assert str(tmp_path / "password") in line


def test_a_check_that_passes_logs_nothing(tmp_path):
    world = world_with()
    ran = hsmctl(
        world, *SERVE, "--count", "1", "--sync-every", "5m", context=with_password_file(world, tmp_path, 0o600)
    )
    assert ran.err.splitlines()[1:] == []


def test_the_time_that_a_check_takes_does_not_stretch_the_interval(tmp_path):
    world = world_with()
    read_clusters = world.plane.clusters
    world.plane.clusters = lambda ids=(): (world.clock.sleep(7), read_clusters(ids))[1]
    checks = world.hsmctl(with_password_file(world, tmp_path, 0o600)).use(PeriodicSyncChecks)
    starts = []
    for _ in range(3):
        starts.append(world.clock.monotonic())
        list(checks.run_due(EVERY, until=3600))
        world.clock.sleep(checks.seconds_until_due())
    assert starts == [0, 120, 240]
    assert len(world.history.written) == 3


def test_a_restarted_exporter_keeps_its_targets_while_aws_fails(tmp_path, log):
    def listed(world):
        connection = world.hsmctl(folder=tmp_path)
        reader = BatchReader(connection, StatusOptions())
        collector = RegionCollector(
            LABELS, lambda: reader, world.clock, 60, log=log, known=KnownClusters(connection.settings)
        )
        collector.results([LISTING], 60)
        collector.stop()
        return collector.listed

    assert listed(world_with(AWS_FAILS)) is None
    assert listed(world_with()) == [CLUSTER]
    assert listed(world_with(AWS_FAILS)) == [CLUSTER]


def serve_with_pause(world, pause, *options, **arguments):
    """Collect twice, and call `pause` in between."""
    world.clock.sleep = lambda _: pause()
    return hsmctl(world, *SERVE, "--count", "2", *options, **arguments)


def test_the_exporter_is_healthy_and_has_a_version_although_aws_fails(caplog):
    pages = {}

    def read_pages():
        address = caplog.messages[0].split()[2].removesuffix("/metrics,")
        for path in ("/healthz", "/metrics", "/runbook"):
            with urlopen(address + path, timeout=60) as answer:
                pages[path] = answer.read().decode()

    with caplog.at_level(logging.INFO, "hsmctl.serve"):
        serve_with_pause(world_with(AWS_FAILS), read_pages, "--log-format", "json")
    assert pages["/healthz"] == "ok\n"
    assert f'hsmctl_build_info{{version="{__version__}"}} 1.0' in pages["/metrics"]
    assert "](" not in pages["/runbook"]


@pytest.mark.parametrize(
    ("options", "text", "says"),
    [
        (["--reload"], "# changed", ["the configuration has changed, and is used now"]),
        (["--reload"], "", []),
        ([], "# changed", []),
    ],
)
def test_a_changed_configuration_is_used_on_request(tmp_path, options, text, says):
    config = tmp_path / "config.toml"
    config.touch()
    ran = serve_with_pause(World(), lambda: config.write_text(text), *options, folder=tmp_path)
    assert [line for line in ran.err.splitlines() if "configuration" in line] == says


def test_a_broken_configuration_does_not_end_the_exporter(tmp_path):
    ran = serve_with_pause(World(), lambda: (tmp_path / "config.toml").write_text("["), "--reload", folder=tmp_path)
    assert ran.code == 0
    assert "the changed configuration is not used" in ran.err
