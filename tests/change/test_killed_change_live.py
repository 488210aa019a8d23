"""A change in a live lab is killed with SIGKILL at its worst moment: AWS has the order, and the journal lacks that."""

import os
import signal

import pytest
from botocore.handlers import BUILTIN_HANDLERS
from support.forked_runs import KILLED, data, hsmctl, own_lab

pytestmark = pytest.mark.extended


def die_when_aws_has_answered() -> None:
    def die(**_) -> None:
        os.kill(os.getpid(), signal.SIGKILL)

    BUILTIN_HANDLERS.append(("after-call.*.CreateHsm", die))


def test_an_hsm_that_was_ordered_before_a_kill_is_not_bought_again():
    with own_lab("--hsms 1 --azs 2 --seed-keys 0"):
        hsmctl("hsm add", (KILLED,), prepare=die_when_aws_has_answered)
        ordered = data("hsm list", "sort([].hsm_id)")
        assert len(ordered) == 2

        (operation_id,) = data("operation list", "[].operation_id")
        hsmctl(f"operation resume {operation_id}")
        assert data("hsm list", "sort([].hsm_id)") == ordered
        assert data("hsm list", "[].state") == ["active", "active"]
        assert data("operation list") == []
        hsmctl("journal verify")
