"""Tells somebody who has no configuration yet that this is why a command has failed, and how to begin."""

from hsmctl.base.command import Advice, Command, commands_in, join_text, parts_of
from hsmctl.base.errors import HsmctlError, NoAwsCredentials, NoAwsLocation
from hsmctl.base.settings import CHOOSE_CONTEXT

NO_CONFIGURATION = "there is no configuration yet"
_SETUP = Command("config setup", cluster=None)
FIRST_STEPS = join_text(
    "; or ",
    (
        "for your clusters on AWS: " + _SETUP,
        "to try it without AWS, start the lab and add --lab: " + Command("lab up", cluster=None),
    ),
)


def lacks_setting(error: HsmctlError) -> bool:
    """Return whether a configuration could have avoided the error."""
    advises_setting = any(command.verb in ("config set", _SETUP.verb) for command in commands_in(error.hint))
    advises_context = advises_setting or error.hint.startswith(CHOOSE_CONTEXT)
    return advises_context or isinstance(error, NoAwsLocation | NoAwsCredentials)


def with_first_steps(error: HsmctlError) -> HsmctlError:
    """Return an error that also says that there is no configuration, and how to begin."""
    hint = join_text("; or ", (FIRST_STEPS, _other_advice(error.hint)))
    explained = HsmctlError(error.what, join_text("; ", (error.why, NO_CONFIGURATION)), hint)
    explained.reason = error.reason
    return explained


def _other_advice(hint: str) -> str:
    """Return a hint without the advice to run the setup, or to choose a context, of which there is none."""
    if _SETUP in commands_in(hint):
        return ""
    if not hint.startswith(CHOOSE_CONTEXT):
        return hint
    _, *alternatives = parts_of(hint)
    return join_text("", (part if isinstance(part, Advice) else part.removeprefix("; or ") for part in alternatives))
