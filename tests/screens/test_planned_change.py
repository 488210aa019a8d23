"""Which running change explains the clusters that the UI has listed."""

from datetime import timedelta

import pytest
from support.sample_cluster import NOW, three_hsms

from hsmctl.screens.state.facts.known_facts import KnownFacts
from hsmctl.status.rules.facts import Facts


@pytest.mark.parametrize(
    ("of_listing", "status_minutes", "expected"),
    [
        pytest.param({"id": "listed"}, 1, "listed", id="the listing's own"),
        pytest.param({"id": None}, -1, None, id="not that of an earlier status"),
        pytest.param({"id": None}, 1, "of the status", id="that of a later status"),
        pytest.param({}, -1, "of the status", id="that of any status if the listing needed none"),
    ],
)
def test_the_change_that_explains_a_cluster(of_listing, status_minutes, expected):
    known = KnownFacts()
    known.planned = of_listing
    known.planned_at = NOW
    facts = Facts(cluster=three_hsms(), at=NOW + timedelta(minutes=status_minutes), planned="of the status")
    assert known.planned_change("id", facts) == expected
