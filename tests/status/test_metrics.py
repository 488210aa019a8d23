"""A scrape is answered at once from the last collection, with its age; a file is written in one step."""

import socket
import threading
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from urllib.request import urlopen

import pytest
from support.judges import metric_families
from support.world import CLUSTER, NOW, FakeClock, three_hsms

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.errors import Conflict, Denied, Unreachable, UsageError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.status.io.prometheus import serve_in_background, write_file
from hsmctl.status.metrics import MetricsCollector
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.metrics import (
    MetricFamily,
    MetricsCollection,
    RegionMetrics,
    add_file_label,
    families,
    finding_families,
)
from hsmctl.status.rules.problem import Measurement, PathFault, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus, cluster_status
from hsmctl.status.status import RegionReader

type Series = Mapping[str, Sequence[tuple[Mapping[str, str], float]]]
PROBLEM = Problem(topic=StatusTopic.KEYS, severity=StatusSeverity.CRITICAL, brief="", says="")


def stood() -> ClusterStatus:
    """A cluster with a backup of four hours ago, whose KMS key stores could not be read."""
    made = NOW - timedelta(hours=4)
    backup = Backup(backup_id="backup-q2w3e4r5t6y", state=BackupState.READY, cluster_id=CLUSTER, created=made)
    facts = Facts(cluster=three_hsms(), at=NOW, backups=Ok((backup,)), stores=Failed(Denied("kms denied")))
    return cluster_status(facts, timedelta(hours=26))


def parsed(text: str) -> Series:
    return {
        family.name: [(sample.labels, sample.value) for sample in family.samples] for family in metric_families(text)
    }


def scraped(address: tuple[str, int]) -> Series:
    with urlopen(f"http://{address[0]}:{address[1]}/metrics", timeout=30) as answer:
        return parsed(answer.read().decode())


def told(where: Sequence[MetricFamily]) -> Mapping[str, MetricFamily]:
    return {each.name: each for each in where}


def test_findings_are_levels_and_unknown_is_3_without_a_number() -> None:
    place = RegionMetrics(labels={"region": "eu-central-1"}, statuses=(stood(),))
    found = told(families(MetricsCollection(places=(place,), at=NOW), NOW + timedelta(seconds=40)))
    levels = {labels["topic"]: value for labels, value in found["hsmctl_finding_level"].samples}
    assert (levels["backup"], levels["kms"], levels["state"]) == (0, 3, 0)
    assert found["hsmctl_cluster_level"].samples[0][1] == 3
    assert found["hsmctl_newest_backup_age_seconds"].samples[0][1] == 14_400
    assert found["hsmctl_collection_age_seconds"].samples[0][1] == 40
    assert found["hsmctl_collection_time_seconds"].samples[0][1] == NOW.timestamp()
    assert found["hsmctl_newest_backup_time_seconds"].samples[0][1] == (NOW - timedelta(hours=4)).timestamp()
    assert "hsmctl_token_keys" not in found
    assert found["hsmctl_cluster_hsms"].samples == (
        ({"region": "eu-central-1", "cluster": CLUSTER, "name": "lab", "state": "active"}, 3.0),
    )


def test_before_the_first_collection_there_are_no_cluster_metrics() -> None:
    assert set(told(families(MetricsCollection(), NOW))) == {"hsmctl_collections", "hsmctl_collection_failures"}


def test_a_scrape_is_answered_while_aws_is_slow(tmp_path: Path) -> None:
    clock, hanging, first = FakeClock(), threading.Event(), threading.Event()

    def look() -> tuple[ClusterStatus, ...]:
        if first.is_set():
            hanging.wait()
        first.set()
        return (stood(),)

    exporter = MetricsCollector(clock=clock, regions=(RegionReader("", "eu", look),), environment="aws", seconds=3_600)
    with serve_in_background("127.0.0.1", 0, exporter.families) as address:
        assert "hsmctl_place_read" not in scraped(address)
        exporter.collect()
        collector = threading.Thread(target=exporter.collect)
        collector.start()
        clock.sleep(90)
        seen = scraped(address)
        assert seen["hsmctl_collection_age_seconds"] == [({}, 90.0)]
        assert seen["hsmctl_place_read"] == [({"environment": "aws", "region": "eu", "context": "default"}, 1.0)]
        hanging.set()
        collector.join()
    with pytest.raises(OSError, match=r"refused|reset"), socket.create_connection(address, timeout=30):
        pass


def test_a_silent_region_is_marked_as_not_read() -> None:
    def refuse() -> tuple[ClusterStatus, ...]:
        raise Unreachable("cloudhsm", "throttled")

    exporter = MetricsCollector(
        clock=FakeClock(), regions=(RegionReader("", "eu", refuse),), environment="aws", seconds=60
    )
    assert exporter.collect().failures == 1
    found = told(exporter.families())
    assert [value for _, value in found["hsmctl_place_read"].samples] == [0.0]
    assert "hsmctl_cluster_level" not in found


def test_a_file_is_replaced_in_one_step_and_readable_for_everyone(tmp_path: Path) -> None:
    place = tmp_path / "hsmctl.prom"
    place.write_text("hsmctl_collections 1.0\n")
    written = write_file(place, families(MetricsCollection(collections=2), NOW))
    assert written == 2
    assert parsed(place.read_text())["hsmctl_collections"] == [({}, 2.0)]
    assert place.stat().st_mode & 0o777 == 0o644
    assert list(tmp_path.iterdir()) == [place]


@pytest.mark.parametrize("region", ["us-east-1", "eu-west-1"])
def test_no_series_is_in_two_files_of_a_folder(tmp_path: Path, region: str) -> None:
    for name, where in (("a", "us-east-1"), ("b", region)) * 2:
        collected = MetricsCollection(places=(RegionMetrics(labels={"region": where}),), at=NOW)
        write_file(tmp_path / f"{name}.prom", families(collected, NOW))
        lines = [line for file in tmp_path.iterdir() for line in file.read_text().splitlines() if line[0] != "#"]
        assert len({line.rpartition(" ")[0] for line in lines}) == len(lines)


def test_an_unusable_file_or_address_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError):
        write_file(tmp_path / "missing" / "hsmctl.prom", ())
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(Conflict), serve_in_background("127.0.0.1", port, lambda: ()):
            pass


@pytest.mark.parametrize("name", ['a "b"', "a\\b", "a\nb", "a\r\nb", "a\x00b", "a\ud800b", "a\u2028b", "a{b}=,#"])
def test_any_cluster_name_is_a_label_that_prometheus_reads(name: str, tmp_path: Path) -> None:
    standing = stood()
    named = replace(standing, cluster=replace(standing.cluster, tags={"Name": name}))
    place = RegionMetrics(labels={"region": "eu-central-1"}, statuses=(named,))
    file = tmp_path / "hsmctl.prom"
    write_file(file, families(MetricsCollection(places=(place,), at=NOW), NOW))
    (labels, _), *_ = parsed(file.read_text())["hsmctl_cluster_level"]
    assert labels["name"].startswith("a")
    assert labels["name"].isprintable()


def test_a_finding_has_only_the_series_and_labels_of_its_topic():
    findings = (
        replace(PROBLEM, topic=StatusTopic.CAPACITY, about="keys", measurement=Measurement(value=0.9, timestamp=NOW)),
        replace(PROBLEM, topic=StatusTopic.REACH, path=PathFault(code="NO_ROUTE"), grade=None),
        PROBLEM,
    )
    region = RegionMetrics(labels={}, statuses=[ClusterStatus(cluster=three_hsms(), findings=findings)])
    labels = {
        family.name: [series[0] for series in family.samples]
        for family in families(MetricsCollection(places=(region,)), NOW)
    }
    assert [series["grade"] for series in labels["hsmctl_finding_level"]] == ["reported", "", "reported"]
    assert [series["cause"] for series in labels["hsmctl_finding_cause"]] == ["NO_ROUTE"]
    assert [series["limit"] for series in labels["hsmctl_limit_used_ratio"]] == ["keys"]
    assert labels.keys().isdisjoint({"hsmctl_token_keys", "hsmctl_newest_backup_time_seconds"})
    assert finding_families([]) == ()


def test_a_region_is_shared_with_a_file_that_has_its_own_label():
    metric = MetricFamily("hsmctl_place_read", "", (({"region": "eu"}, 1),))
    (labelled,) = add_file_label([metric], "a.prom", [{"region": "eu", "file": "b.prom"}])
    assert labelled.samples == (({"region": "eu", "file": "a.prom"}, 1),)


def test_a_region_without_the_clusters_that_the_settings_name_is_not_collected():
    region = RegionReader("", "eu-central-1", tuple, expected_ids=(CLUSTER,))
    collector = MetricsCollector(clock=FakeClock(), regions=(region,), environment="aws", seconds=60)
    collector.collect()
    ((_, value),) = told(collector.families())["hsmctl_region_collected"].samples
    assert value == 0
