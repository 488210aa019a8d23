"""Each default test of `status` also checks the reasons of the causes that have no scene."""

import pytest
from support.advice.excuses import checking_excuses


@pytest.fixture(autouse=True)
def _check_excuses(request):
    if request.node.get_closest_marker("extended") or request.node.get_closest_marker("slow"):
        yield
        return
    with checking_excuses():
        yield
