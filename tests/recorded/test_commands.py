"""What worked keeps working: every recorded command line, run in order against one lab."""

from pathlib import Path

import pytest
from recorded import play


@pytest.mark.time_limit(1200)
@pytest.mark.parametrize("name", play.RECORDS)
def test_recorded_commands_end_and_answer_as_recorded(name: str, tmp_path: Path) -> None:
    records = {path.parent.name: play.read(path) for path in play.RECORDS[name]}
    with play.player(tmp_path) as player:
        found = [player.run(entry)[0] for entry in records[play.RELEASES[-1]]]
    told = []
    for release, entries in records.items():
        assert [entry.line for entry in entries] == [entry.line for entry in found[: len(entries)]]
        for entry, now in zip(entries, found, strict=False):
            missing = play.differences(entry, now)
            told += [f"{release}/{name}: $ {entry.line}\n    {where}: {what}" for where, what in missing.items()]
    assert not told, "\n".join([*told, "wrong when it was recorded? `corrected PATH: REASON` in the record says so"])
