"""A run without a terminal is told how to log in as another admin."""

import pytest
from support.world import World

from hsmctl.app.root import run


@pytest.mark.parametrize(("options", "is_named"), [((), True), (("--admin", "admin"), False)])
def test_the_hint_for_the_default_admin_names_the_option(tmp_path, capsys, options, is_named):
    environ = {"HSMCTL_STATE_HOME": str(tmp_path), "HSMCTL_CONFIG": str(tmp_path / "config.toml")}
    words = ["user", "create", "ann", "--role", "crypto-user", "--sink", f"file:{tmp_path}/ann", *options]
    run(words, lambda _, ask: World().hsmctl(folder=tmp_path, ask=ask), environ)
    errors = capsys.readouterr().err
    assert "password of admin: cannot prompt" in errors
    assert ("--admin NAME" in errors) is is_named
