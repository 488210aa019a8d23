"""Tests `cluster list` for many regions and contexts: failing ones are named and do not hide the others."""

import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from support import world
from support.command_run import hsmctl
from support.world import World

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.errors import UNKNOWN_CREDENTIALS, UnknownCredentials
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Denied, ExitCode, HsmctlError, Unreachable
from hsmctl.cluster.region_listing import RegionSource, clusters_by_region

REGIONS = tuple(f"xx-region-{number}" for number in range(17))


class Many(World):
    """A world with many regions; each has its own cluster, or an error."""

    def __init__(self, errors: dict[str, HsmctlError]) -> None:
        super().__init__()
        self.errors = errors
        self.asked: list[str] = []
        self.aws.plane_in = self.plane_in  # type: ignore[method-assign]
        self.aws.regions = lambda: list(REGIONS)  # type: ignore[method-assign]

    def plane_in(self, region: str, tries: int) -> world.FakePlane:
        plane = world.FakePlane(replace(world.three_hsms(), cluster_id=f"cluster-{region[3:]}", region=region))
        plane.region = region
        plane.error = self.errors.get(region)
        self.asked.append(region)
        return plane


TWO = {REGIONS[3]: Unreachable("cloudhsm:DescribeClusters failed"), REGIONS[9]: Denied("no credentials")}


def test_two_failing_regions_are_named_and_the_others_listed(tmp_path: Path) -> None:
    ran = hsmctl(Many(TWO), "cluster", "list", "--regions", "all", "-o", "json", folder=tmp_path)

    assert ran.code == ExitCode.PARTIAL
    document = ran.document
    assert len(document["data"]) == 15
    assert [warning.split()[0] for warning in document["warnings"]] == list(TWO)
    table = hsmctl(Many(TWO), "cluster", "list", "--regions", ",".join(REGIONS), folder=tmp_path)
    assert (table.code, table.err.count("could not be listed")) == (ExitCode.PARTIAL, 2)
    assert "REGION" in table.out


def test_a_region_that_is_not_enabled_is_no_credential_error(tmp_path: Path) -> None:
    refused = {
        REGIONS[0]: UnknownCredentials(UNKNOWN_CREDENTIALS, "The security token included in the request is invalid")
    }
    ran = hsmctl(Many(refused), "cluster", "list", "--regions", ",".join(REGIONS[:2]), folder=tmp_path)
    assert f"{REGIONS[0]} could not be listed: the region is not enabled for this account" in ran.err
    alone = hsmctl(Many(refused), "cluster", "list", "--regions", REGIONS[0], folder=tmp_path)
    assert UNKNOWN_CREDENTIALS in alone.err


@pytest.mark.parametrize(
    ("error", "code"), [(Unreachable("no answer"), ExitCode.UNKNOWN), (Denied("no"), ExitCode.DENIED)]
)
def test_if_all_regions_fail_the_exit_code_is_that_of_the_error(
    error: HsmctlError, code: ExitCode, tmp_path: Path
) -> None:
    many = Many(dict.fromkeys(REGIONS, error))
    assert hsmctl(many, "cluster", "list", "--regions", "all", folder=tmp_path).code == code


def test_rows_show_their_context(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text('[context.prod]\nregion = "eu-central-1"\n[context.test]\n')
    ran = hsmctl(Many({}), "cluster", "list", "--contexts", "prod,test", "-o", "json", folder=tmp_path)
    assert [row["context"] for row in ran.document["data"]] == ["lab", "lab"]


def test_a_region_without_an_answer_fails_at_the_deadline() -> None:
    silent = threading.Event()

    def never() -> Sequence[Cluster]:
        silent.wait(20)
        return ()

    def at_once() -> Sequence[Cluster]:
        return [world.three_hsms()]

    reads: list[Callable[[], Sequence[Cluster]]] = [at_once, never, at_once]
    places = [RegionSource("", region, read) for region, read in zip(REGIONS, reads, strict=False)]
    listed = clusters_by_region(places, SystemClock(), 0.2)
    silent.set()
    assert [type(each.outcome).__name__ for each in listed] == ["Ok", "Failed", "Ok"]
