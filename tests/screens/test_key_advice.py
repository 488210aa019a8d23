"""Findings on keys are advice, which can be accepted as a waiver in the configuration."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.screens.stage import opened
from support.world import CLUSTER, NOW, World, aes, lab_context, three_hsms

from hsmctl.base.errors import UsageError
from hsmctl.base.settings.loader import read
from hsmctl.screens.forms.waiver import add_waivers, typed_waivers
from hsmctl.screens.state.content.key_rows import key_rows, list_keys
from hsmctl.screens.state.facts.sync_check import SyncCheck

pytestmark = pytest.mark.extended

TODAY = NOW.date()
VALUES = {"reason": ["moves to B"], "until": [str(TODAY)], "KY-01": ["yes"], "KY-03": ["yes"], "scope": ["label"]}


def rows_by_label(connection):
    listing = list_keys(connection, three_hsms(), SyncCheck())
    return {str(row.key.identity): row for row in key_rows(connection, three_hsms(), listing, SyncCheck(), None).rows}


def connection_with(*labels):
    return World([aes(label, extractable=True) for label in labels]).hsmctl(replace(lab_context(), name="prod"))


@pytest.mark.parametrize(("scope", "still_advised"), [("label", ["ab"]), ("place", [])])
def test_a_waiver_covers_its_label_or_its_cluster_and_replaces_no_other(tmp_path, scope, still_advised):
    path = tmp_path / "config.toml"
    path.write_text('[[context.prod.waivers]]\nrule = "KY-01"\nabout = "x"\nreason = "old"\nuntil = 2020-01-01\n')
    connection = connection_with("a*", "ab")
    waivers = typed_waivers(rows_by_label(connection)["a*"], CLUSTER, {**VALUES, "scope": [scope]}, TODAY)
    assert add_waivers(connection, path, waivers)
    assert [waiver.reason for waiver in read(path)["prod"].waivers] == ["old", "moves to B", "moves to B"]
    assert [label for label, row in rows_by_label(connection).items() if row.violations] == still_advised


@pytest.mark.parametrize(
    ("changed", "complaint"),
    [
        ({"reason": [" "]}, "a value is required"),
        ({"until": ["soon"]}, "write a date"),
        ({"until": [str(TODAY - timedelta(days=1))]}, "this day is over"),
        ({"KY-01": [], "KY-03": []}, "at least one"),
    ],
)
def test_a_waiver_needs_a_reason_an_end_and_a_finding(changed, complaint):
    with pytest.raises(UsageError, match=complaint):
        typed_waivers(rows_by_label(connection_with("a"))["a"], CLUSTER, VALUES | changed, TODAY)


async def test_advice_is_accepted_in_keys_and_a_filled_field_loses_its_error(tmp_path, monkeypatch):
    monkeypatch.setenv("HSMCTL_CONFIG", str(tmp_path / "config.toml"))
    async with opened(World([aes("leaky", extractable=True)]), size=(120, 40)) as stage:
        await stage.press("K")
        await stage.sees("▲ leaky")
        await stage.pilot.press("w", "ctrl+j")
        await stage.sees("a value is required")
        await stage.pilot.press("x")
        await stage.misses("a value is required")
        await stage.pilot.press("ctrl+j")
        await stage.sees("✓ leaky", "Is extractable: x, until", "Accepted until you quit")
