"""What `metrics` serves, writes and prints; systemd accepts the units."""

import sys
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.judges import verify_units
from support.world import World

from hsmctl.base.errors import Denied, ExitCode


def test_serve_listens_on_this_machine_and_prints_what_it_could_not_read() -> None:
    world = World()
    world.estate.stores_error = Denied("kms:DescribeCustomKeyStores denied", "no policy")
    ran = hsmctl(world, "metrics", "serve", "--listen", "127.0.0.1:0", "--count", "2", "--every", "1m")
    assert (ran.code, ran.out) == (ExitCode.OK, "")
    assert ran.err.startswith("metrics at http://127.0.0.1:")
    assert ran.err.count("unknown: KMS stores: kms:DescribeCustomKeyStores denied: no policy") == 1


def test_a_file_is_written_even_if_aws_does_not_answer(tmp_path: Path) -> None:
    place = tmp_path / "hsmctl.prom"
    ran = hsmctl(World(), "metrics", "write", str(place))
    assert ran.code == ExitCode.OK
    assert "for 1 cluster" in ran.out
    assert "hsmctl_cluster_level{" in place.read_text()
    world = World()

    def refuse(ids: object = ()) -> object:
        raise Denied("cloudhsm:DescribeClusters denied")

    world.plane.clusters = refuse  # type: ignore[method-assign, assignment]
    ran = hsmctl(world, "metrics", "write", str(place))
    assert ran.code == ExitCode.UNKNOWN
    assert "1 region not read" in ran.out
    assert "hsmctl_place_read{" in place.read_text()
    assert "hsmctl_cluster_level" not in place.read_text()


@pytest.mark.parametrize(
    "words",
    [
        ("write", "/tmp/hsmctl.txt"),
        ("serve", "--listen", "localhost:9555"),
        ("serve", "--listen", "127.0.0.1:99999"),
        ("unit", "--file", "hsmctl.prom"),
    ],
)
def test_invalid_options_are_refused(words: tuple[str, ...]) -> None:
    assert hsmctl(World(), "metrics", *words).code == ExitCode.USAGE


@pytest.mark.parametrize("words", [(), ("--serve",), ("--user", "root")])
def test_systemd_accepts_the_units(words: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["/bin/true"])
    ran = hsmctl(World(), "-c", "prod", "metrics", "unit", *words, "--out", str(tmp_path))
    service = (tmp_path / "hsmctl-metrics.service").read_text()
    assert ran.out.startswith("# /etc/systemd/system/hsmctl-metrics.service\n[Unit]\n")
    assert "ExecStart=/bin/true --context prod metrics" in service
    assert "NoNewPrivileges=yes" in service
    assert ran.err.startswith("Wrote hsmctl-metrics.service")
    assert (tmp_path / "hsmctl-metrics.timer").exists() == (words != ("--serve",))
    assert hsmctl(World(), "metrics", "unit", "--out", str(tmp_path)).code == ExitCode.CONFLICT
    verify_units(*tmp_path.iterdir())


@pytest.mark.parametrize(
    ("folder", "in_command", "in_setting"),
    [
        ("/srv/a b ; c", '"/srv/a b ; c/x.prom"', '"/srv/a b ; c"'),
        ("/srv/%h", "/srv/%%h/x.prom", "/srv/%%h"),
        ("/srv/${HOME}", '"/srv/$${HOME}/x.prom"', '"/srv/${HOME}"'),
        ("/srv/a'\"\\", r'''"/srv/a'\"\\/x.prom"''', r'''"/srv/a'\"\\"'''),
    ],
)
def test_a_path_stays_text_in_a_unit(folder, in_command, in_setting, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["/bin/true"])
    lines = hsmctl(World(), "metrics", "unit", "--file", f"{folder}/x.prom").out.splitlines()
    assert {
        f"ExecStart=/bin/true metrics write {in_command} --sync-every 300s --require-keys",
        f"ReadWritePaths={in_setting}",
    } <= set(lines)


@pytest.mark.parametrize("words", [("--file", "/a\nb/x.prom"), ("--file", "/a/../x.prom"), ("--user", "%u\\")])
def test_what_a_unit_cannot_hold_is_refused(words: tuple[str, ...], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["/bin/true"])
    assert hsmctl(World(), "metrics", "unit", *words).code == ExitCode.USAGE


def test_a_service_of_its_own_user_needs_nothing_in_a_home_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["/home/alice/.local/bin/hsmctl"])
    refused = hsmctl(World(), "metrics", "unit")
    assert refused.code == ExitCode.USAGE
    assert "--user NAME" in refused.err
    taken = hsmctl(World(), "metrics", "unit", "--user", "alice")
    assert taken.code == ExitCode.OK
    assert "ProtectHome=read-only" in taken.out
    monkeypatch.setattr(sys, "argv", ["/bin/true"])
    assert hsmctl(World(), "metrics", "unit", "--file", "/home/alice/hsmctl.prom").code == ExitCode.USAGE


def test_the_folder_for_unit_files_is_created(tmp_path: Path) -> None:
    assert hsmctl(World(), "metrics", "unit", "--out", str(tmp_path / "new" / "units")).code == ExitCode.OK
    assert len(list((tmp_path / "new" / "units").iterdir())) == 2
