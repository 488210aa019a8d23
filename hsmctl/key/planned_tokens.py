"""Makes sure that the steps of a plan run on the same token, as the same user, for which they were planned.

A plan can be resumed later with another configuration, where the same name means another token or user. When a key
service makes a plan, it therefore stores the token's identity in each step's inputs. When the step runs, it opens the
token through this file, which compares that identity first.

The *permanent* identity is the token's cluster id, or else its serial number, or else its name. A name proves nothing
here, so the *exact* identity has a digest of the token's address in its stead, and is otherwise the same.
"""

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager

from hsmctl.base.errors import Conflict
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.key.rules.change_steps import ChangeInputs, TokenInputs
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.replica import CLI_ADDRESS, Replica
from hsmctl.token.token_opener import exact_identity, permanent_identity

_RESUME_HINT = "resume it with the context and configuration with which it was started, or abandon it"


def token_uses(step: Step, _: StepResults) -> Uses:
    """Return the tokens and client host of a step, whose settings must not change before it is resumed.

    The token's identity alone is not enough, because cloned clusters have the same serial number.
    """
    tokens = TokenInputs.all_of(step.inputs)
    return Uses(tokens=tuple(token.name for token in tokens), clients=tuple(token.client or "" for token in tokens))


class PlannedTokens(Service):
    """Records and reopens the tokens of steps. `end` says which token of a step: `on`, `from` or `to`.

    A `replica` is an HSM or token on which keys can be reached, and `seconds` is the time limit for the login and the
    work there.
    """

    def inputs(self, replica: Replica, token: Token, end: str = "on") -> dict[str, str]:
        """Return the inputs by which a step recognizes this token and its user."""
        user = self.connection.logins.get(replica).user
        identity = exact_identity(replica, token)
        client = self.connection.named_hosts.get(replica.cluster_id)
        inputs = TokenInputs(
            name=replica.name, token=identity, user=user, chosen_user=replica.user or None, client=client
        )
        return inputs.stored_as(end)

    def cli_inputs(self, replica: Replica) -> dict[str, str]:
        """Return the step inputs that identify a cluster that is reached only through cloudhsm-cli."""
        client = self.connection.named_hosts.get(replica.cluster_id)
        return TokenInputs(name=replica.name, token=CLI_ADDRESS, user=replica.user, client=client).stored_as("on")

    def use_planned_host(self, plan: Plan) -> None:
        """Send the work of this connection through the client host that was named when the plan was made."""
        for step in plan.steps:
            for token in TokenInputs.all_of(step.inputs):
                cluster_id = plan.cluster_id if token.cluster is None else token.cluster
                if cluster_id and token.client:
                    self.connection.use_host(cluster_id, token.client)

    def title(self, text: str, replica: Replica) -> str:
        """Return `text` as a plan's title, with "as USER" added if another than the configured user logs in."""
        if replica.user and replica.user != self.connection.context_of(replica.cluster_id).user.lower():
            return f"{text} as {replica.user}"
        return text

    def replica(self, inputs: Mapping[str, str], cluster_id: str | None, end: str = "on") -> Replica:
        """Return the replica of a step; it is not contacted.

        The planned user is empty for a token without users, and is compared all the same. It is None only in a plan of
        an earlier version, which recorded no user and passes with any.

        Raises Conflict if the context has no such replica, or logs in as another user, who has other keys.
        """
        planned = TokenInputs.at(inputs, end)
        # `cli_inputs` stores this marker instead of an identity.
        if planned.token == CLI_ADDRESS:
            return Replica.through_cli(planned.name, planned.user or "")
        replica = self.connection.replicas.planned(planned.name, cluster_id or None, planned.chosen_user or "")
        user = self.connection.logins.get(replica).user
        if planned.user not in (None, user):
            why = f"the plan was made as user {planned.user or 'no user'}, but the context now uses {user or 'no user'}"
            raise Conflict(f"the user of {replica.name} has changed", why, _RESUME_HINT)
        return replica

    @contextmanager
    def open_token(
        self, inputs: Mapping[str, str], cluster_id: str | None, seconds: float, end: str = "on"
    ) -> Iterator[tuple[Replica, Token]]:
        """Open the token that the inputs of a step name, and check that it is still the planned one.

        A step that has stored no identity is trusted by the token's name.

        Raises Conflict if the context has no such token, logs in as another user, or the name now means another token.
        """
        with self.connection.token_opener.open_first([self.replica(inputs, cluster_id, end)], seconds) as (
            replica,
            token,
        ):
            # Plans of earlier versions have the permanent identity, or only the name.
            exact = TokenInputs.at(inputs, end).token
            permanent = ChangeInputs.of(inputs).place
            for planned, read_identity in ((exact, exact_identity), (permanent, permanent_identity)):
                if planned is None:
                    continue
                current = read_identity(replica, token)
                if current != planned:
                    why = f"the plan was made for {planned}, but it is now {current}"
                    raise Conflict(f"{replica.name} now refers to a different cluster or token", why, _RESUME_HINT)
            yield replica, token

    def open_step_token(self, step: Step, results: StepResults) -> AbstractContextManager[tuple[Replica, Token]]:
        """Open the only token of a step, for the time that a step may take."""
        return self.open_token(step.inputs, results.get("cluster_id"), seconds_left())
