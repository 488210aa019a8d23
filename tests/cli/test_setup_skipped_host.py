"""`config setup` saves that counts are enough for a cluster whose host the operator skips."""

from types import SimpleNamespace

import pytest
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import SHAPES

from hsmctl.app.setup.dialog import Answers
from hsmctl.app.setup.draft import Draft, SetupInterview
from hsmctl.app.setup.hosts import HostSetup
from hsmctl.net.admitted_hosts import AdmittedHosts


@pytest.mark.parametrize(("is_asked", "code"), [(True, 0), (False, 6)])
def test_only_an_operator_can_skip_the_host(tmp_path, is_asked, code):
    world = ShapedWorld(SHAPES["no-host"], tmp_path)
    world.consoles.names = tuple
    connection = world.hsmctl(world.context, folder=tmp_path)
    connection.outside[AdmittedHosts] = SimpleNamespace(find=lambda _: ([], []))
    use_settings = connection.use_settings

    def use_settings_in_world(settings):
        use_settings(settings)
        world.stand_in(connection)

    connection.use_settings = use_settings_in_world
    dialog = SimpleNamespace(can_ask=is_asked, ask=lambda _: "skip", tell=lambda *_: None)
    draft = Draft(connection, {"HSMCTL_CONFIG": str(world.config), "HSMCTL_STATE_HOME": str(tmp_path)})
    HostSetup(SetupInterview(dialog, Answers()), draft, [world.cluster]).run()
    assert world.run("sync", "check").code == code
