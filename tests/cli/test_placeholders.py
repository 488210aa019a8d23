"""A suggested command that is pasted with its placeholder lifts no protection."""

import pytest
from support.command_parameters import EVERY
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, World

from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.cli.parameters import check_reasons


def test_every_override_refuses_its_placeholder():
    for _, command, option in EVERY:
        if option.opts[0].startswith(("--allow-", "--break-glass", "--accept-")) and not option.is_flag:
            with pytest.raises(UsageError, match="placeholder"):
                check_reasons(command.params, {option.name: option.metavar})


@pytest.mark.parametrize(
    ("line", "code"),
    [
        (f"hsm remove {HSMS[0]} --allow-outage REASON --confirm {CLUSTER}", ExitCode.USAGE),
        (f"sync hold release {CLUSTER} --reason TEXT", ExitCode.USAGE),
        (f"sync hold set {CLUSTER} --reason TEXT", ExitCode.OK),
    ],
)
def test_only_a_command_that_lifts_a_protection_is_refused(tmp_path, line, code):
    assert hsmctl(World(), *line.split(), folder=tmp_path).code == code
