"""A request to a stopped lab fails at once, and says how to start it."""

import socket
from dataclasses import replace
from pathlib import Path

import pytest
from support.world import lab_context

from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.settings import Settings
from hsmctl.connection import Connection


def test_a_stopped_lab_is_named_after_one_try(tmp_path: Path) -> None:
    (tmp_path / "context.toml").touch()
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        context = replace(
            lab_context(),
            endpoint_url=f"http://127.0.0.1:{closed_port.getsockname()[1]}",
            access_key_id="lab",
            secret_access_key=Source(SourceKind.PROMPT),
        )
        settings = Settings(context=context, state_folder=tmp_path, lab_home=tmp_path)
        connection = Connection(settings, lambda _: Secret("secret access key"))
        with pytest.raises(Unreachable, match="the lab is stopped") as raised:
            connection.aws.plane.clusters()
    assert (raised.value.hint, connection.aws.requests) == ("hsmctl lab up", 1)
