"""The errors and hints for the key availability check of CloudHSM's Client SDK 5.

With that check on, a client creates and uses only keys that two HSMs have. It refuses any other key only after 87 s
(reported in RadiumGu/pix-proxy-samples), which looks like a hang, so progress messages and timeouts name it.
"""

import re

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.time_limit import larger_limit

NEEDED_HSMS = 2
_SLOW_REFUSAL = "if a key is on fewer than two HSMs, the key availability check refuses it after about 87 s"


class KeyUnavailable(Conflict):
    """The check has refused a command, because a key is on fewer than two HSMs."""

    @property
    def reference(self) -> str:
        """The key reference in the message, as cloudhsm-cli writes it; empty if the message has none.

        The message has it in hex or in decimal.
        """
        match = re.search(r"Key (0x[0-9a-fA-F]{1,16}|[0-9]{1,20}) does not meet", self.why)
        if match is None:
            return ""
        base = 16 if match[1].startswith("0x") else 10
        return f"0x{int(match[1], base):016x}"


def waiting_for(work: str) -> str:
    """Return the progress message for work that the check may be holding up."""
    return f"waiting for {work}; the key availability check can take 87 s"


def one_hsm_fix(component: str) -> str:
    """Return the hint for a client that has only one HSM. `component` is `cli` or `pkcs11`."""
    disable = f"run configure-{component} --disable-key-availability-check on the client host"
    return f"{disable}, or get a second HSM to answer: " + Command("status", cluster=SAME_CLUSTER)


def with_likely_cause(time_out: Unreachable) -> Unreachable:
    """Return a copy of a timeout error that names the check as a possible cause."""
    check = Command("sync check", cluster=SAME_CLUSTER)
    fix = f"add --timeout {larger_limit()} to get its answer, or look for such keys: " + check
    return type(time_out)(time_out.what, f"{time_out.why}; {_SLOW_REFUSAL}", fix)
