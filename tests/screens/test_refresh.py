"""Refreshing by hand shows the network as it is now; automatic readings may use the answers of the last minute."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from hsmctl.screens.state.context_session import _read_status
from support.world import World, lab_context

from hsmctl.base.settings import ContextKind
from hsmctl.net.io.answer_cache import network_cache
from hsmctl.net.rules.aws_query import NetworkAnswer


@pytest.mark.parametrize("afresh", [False, True])
def test_only_a_refresh_by_hand_drops_the_cached_network(afresh: bool, tmp_path: Path) -> None:
    connection = World().hsmctl(replace(lab_context(), kind=ContextKind.AWS, name="prod"), folder=tmp_path)
    del connection.outside[network_cache]
    connection.use(network_cache).keep({"rules": NetworkAnswer(rows=(), fetched_at=connection.clock.now())})
    _read_status(connection, afresh=afresh)
    for cache in (connection.use(network_cache), network_cache(connection)):
        assert (cache.answer("rules") is None) == afresh
