"""Reads every stored password of a context, without a login, to find those that cannot be read."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.secret import Prompt, PromptKind, Source
from hsmctl.base.settings.clusters import is_template
from hsmctl.connection import Service, is_stored


class StoredSecret(NamedTuple):
    """A password that the context says where to find."""

    owner: str
    """The user or the token."""
    source: Source
    is_optional: bool = False
    """Whether its place comes from a name with `{cluster}`, and this cluster need not have the user."""
    is_for_changes: bool = False
    """Whether checks do without it, so that a viewer's role need not be allowed to read it."""


class StoredSecrets(Service):
    """The passwords of the context's tokens and of its clusters."""

    def read_all(self, clusters: Sequence[Cluster]) -> dict[StoredSecret, HsmctlError | None]:
        """Each place once, with its error. They are read in turn, because a command may ask at the terminal."""
        errors: dict[StoredSecret, HsmctlError | None] = {}
        for secret in {secret.source: secret for secret in self._of(clusters)}.values():
            try:
                self.connection.secret(secret.source, Prompt(PromptKind.PASSWORD, secret.owner), None)
                errors[secret] = None
            except HsmctlError as error:
                errors[secret] = error
        return errors

    def _of(self, clusters: Sequence[Cluster]) -> Iterator[StoredSecret]:
        for token in self.context.tokens:
            if token.password and is_stored(token.password) and not is_template(token.password):
                yield StoredSecret(token.user or token.name, token.password)
        for cluster in clusters:
            context = self.connection.context_of(cluster)
            needed = [user.lower() for user in context.checked_users]
            for user, source in (*context.passwords.items(), (context.user, context.password)):
                if source and is_stored(source):
                    shared = self.context.passwords.get(user)
                    is_optional = user.lower() not in needed and shared is not None and is_template(shared)
                    yield StoredSecret(user, source, is_optional, is_for_changes=user.lower() not in needed)
