"""The command group `integration`, for servers and programs that use keys on an HSM."""

from hsmctl.cli.verb import Noun
from hsmctl.integration.commands.change import apply, plan, remove
from hsmctl.integration.commands.check import check
from hsmctl.integration.commands.guide import guide
from hsmctl.integration.commands.listing import list_integrations, show

noun = Noun(
    "integration",
    "Set up and check servers and programs that use keys.",
    *(list_integrations, show, plan, apply, check, remove, guide),
)
