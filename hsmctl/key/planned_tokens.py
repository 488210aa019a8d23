"""Ties the steps of a plan to their tokens: in another configuration, the same name can mean another token or user."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from hsmctl.base.errors import Conflict
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import exact_identity, permanent_identity

_HINT = "resume it with the context and configuration with which it was started, or abandon it"


def token_uses(step: Step, _: StepResults) -> Uses:
    """The tokens of a step, whose entries in the context must stay the same: clones have the same serial number."""
    return Uses(tokens=tuple(step.inputs.get(end, "") for end in ("on", "from", "to")))


class PlannedTokens(Service):
    """Finds the tokens of steps again. `end` is the input that has the token's name: `on`, `from` or `to`."""

    def inputs(self, replica: Replica, token: Token, end: str = "on") -> dict[str, str]:
        """The inputs by which a step recognizes this token and its user."""
        user = self.connection.login(replica).user
        return {end: replica.name, f"{end}_token": exact_identity(replica, token), f"{end}_user": user}

    def replica(self, inputs: Mapping[str, str], cluster_id: str | None, end: str = "on") -> Replica:
        """The replica of a step; it is not contacted.

        Raises:
            Conflict: The context has no such replica, or logs in as another user, who has other keys.
        """
        replica = self.connection.replica(inputs[end], cluster_id or None)
        user = self.connection.login(replica).user
        if (planned := inputs.get(f"{end}_user", user)) != user:
            why = f"the plan was made as {planned or 'no user'}, the context has {user or 'no user'}"
            raise Conflict(f"{replica.name} has another user now", why, _HINT)
        return replica

    @contextmanager
    def opened(
        self, inputs: Mapping[str, str], cluster_id: str | None, seconds: float, end: str = "on"
    ) -> Iterator[tuple[Replica, Token]]:
        """Open the token of a step.

        Raises:
            Conflict: As in `replica`, or the name means another token.
        """
        with self.connection.token_opener.opened([self.replica(inputs, cluster_id, end)], seconds) as (replica, token):
            # Plans of earlier versions have the permanent identity, or only the name.
            for name, identity in ((f"{end}_token", exact_identity), ("place", permanent_identity)):
                if name in inputs and (now := identity(replica, token)) != inputs[name]:
                    why = f"the plan was made for {inputs[name]}, this is {now}"
                    raise Conflict(f"{replica.name} is another token now", why, _HINT)
            yield replica, token
