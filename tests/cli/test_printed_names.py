"""A name in a printed command is one word for the shell."""

import io
import shlex

import pytest

from hsmctl.base.errors import UsageError
from hsmctl.cli.confirmation import Confirmation


@pytest.mark.parametrize("name", ["orders eu", "it's; $(id)"])
def test_the_suggested_confirmation_can_be_pasted(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())
    with pytest.raises(UsageError) as refused:
        Confirmation("create a cluster", name, None).obtain()
    assert shlex.split(refused.value.hint) == ["add", "--confirm", name]
