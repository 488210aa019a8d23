"""`key inventory`: counts, CSV and CycloneDX, for any labels."""

import csv
from pathlib import Path

from support.command_run import hsmctl
from support.hostile_labels import hostile
from support.schema_check import validate_cyclonedx
from support.world import World

from hsmctl.base.errors import ExitCode


def test_objects_are_counted_by_type() -> None:
    ran = hsmctl(hostile(), "key", "inventory")
    assert ran.code == ExitCode.OK
    assert ran.out.splitlines()[1].split() == ["AES-256", "secret-key", "6", "1"]
    assert "6 objects visible to " in ran.out


def test_the_cyclonedx_file_is_valid_for_any_labels() -> None:
    ran = hsmctl(hostile(), "key", "inventory", "-o", "cyclonedx")
    assert ran.code == ExitCode.OK, ran.err
    validate_cyclonedx(ran.out)


def test_csv_cells_are_not_run_as_formulas() -> None:
    ran = hsmctl(hostile(), "key", "inventory", "-o", "csv")
    rows = list(csv.DictReader(ran.out.splitlines()))
    assert len(rows) == 6
    assert "'=cmd()" in {each["label"] for each in rows}


def test_a_file_has_the_same_content_as_standard_output(tmp_path: Path) -> None:
    out = tmp_path / "keys.csv"
    ran = hsmctl(hostile(), "key", "inventory", "-o", "csv", "--out", str(out))
    assert ran.out == ""
    assert "6 objects visible to " in ran.err
    assert out.read_text() == hsmctl(hostile(), "key", "inventory", "-o", "csv").out
    again = hsmctl(World(), "key", "inventory", "-o", "csv", "--out", str(out))
    assert again.code == ExitCode.CONFLICT
    assert len(out.read_text().splitlines()) == 7


def test_csv_and_cyclonedx_are_refused_by_other_commands() -> None:
    assert hsmctl(hostile(), "key", "list", "-o", "csv").code == ExitCode.USAGE
    assert hsmctl(hostile(), "key", "inventory", "-o", "xml").code == ExitCode.USAGE
