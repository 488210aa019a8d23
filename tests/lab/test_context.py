"""The contexts that a lab writes."""

import pytest

from hsmctl.base.settings.loader import contexts_in, read
from hsmctl.lab.client.host import client_hosts
from hsmctl.lab.configuration import Options, create_configuration
from hsmctl.lab.context import ordinary_context, write_context
from hsmctl.lab.folder import LabFolder

pytestmark = pytest.mark.extended


@pytest.mark.parametrize(
    ("options", "has_password"),
    [({}, False), ({"key_changes": 600}, False), ({"key_changes": 20, "history": True}, True)],
    ids=["default", "workload", "demo"],
)
def test_only_the_demo_has_the_password_of_the_second_application(tmp_path, options, has_password):
    lab = LabFolder(tmp_path)
    lab_options = Options(hsms=2, zones=2, hsm_type="hsm2m.medium", delay=0, seed_keys=0, **options)
    configuration, reservation = create_configuration(lab_options)
    reservation.close()

    write_context(lab, configuration, client_hosts(lab, configuration.network_plan))
    own = read(lab.context)["lab"]
    ordinary = contexts_in(ordinary_context(lab, configuration, "demo"), tmp_path / "demo.toml")["demo"]

    assert ("batch_cu" in own.passwords) is has_password
    assert ("batch_cu" in ordinary.passwords) is has_password
