"""Tries to read every stored password of a context, to find those that cannot be read.

`hsmctl doctor` shows the result. The passwords are only fetched. No login is tried, so no user can be locked.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.secret import Prompt, PromptKind, Source, is_stored
from hsmctl.base.settings.clusters import is_template
from hsmctl.connection import Service


class StoredSecret(NamedTuple):
    """A password whose source the context's settings name."""

    owner: str
    """The name of the user or the token."""
    source: Source
    is_optional: bool = False
    """Whether its source comes from a template with `{cluster}`, and this cluster need not have the user."""
    is_for_changes: bool = False
    """Whether only changes need it, so that a read-only role may be denied access to it."""


class StoredSecrets(Service):
    """Reads the stored passwords of the context's tokens and clusters."""

    def read_all(self, clusters: Sequence[Cluster]) -> dict[StoredSecret, HsmctlError | None]:
        """Read each source once, and return its error, or None if it could be read.

        The sources are read one after another, because one that runs a command may prompt at the terminal. If
        several users share a source, the one whose password is needed most stands for it.
        """
        secrets_by_source: dict[Source, list[StoredSecret]] = {}
        for secret in self._list_secrets(clusters):
            secrets_by_source.setdefault(secret.source, []).append(secret)
        errors: dict[StoredSecret, HsmctlError | None] = {}
        for secrets in secrets_by_source.values():
            # False sorts first: required before optional, then checks before changes. A tie goes to the last.
            secret = min(reversed(secrets), key=lambda candidate: (candidate.is_optional, candidate.is_for_changes))
            try:
                self.connection.logins.secret(secret.source, Prompt(PromptKind.PASSWORD, secret.owner), None)
                errors[secret] = None
            except HsmctlError as error:
                errors[secret] = error
        return errors

    def _list_secrets(self, clusters: Sequence[Cluster]) -> Iterator[StoredSecret]:
        """Yield the passwords that can be read without a prompt: the tokens', then each cluster's.

        A token's source is skipped if it still has `{cluster}` in it. For a cluster, `context_of` gives the settings
        with that cluster's own values applied and the templates filled in, while `self.context` has them as they were
        written.

        `checked_users` are the crypto users whose keys a sync check lists: the default `user` and the `crypto_users`.
        Their passwords are always required, and those of all other users serve only changes. Such a password is also
        optional if the context gives its source as a template, because a template applies to every cluster, even one
        without that user.
        """
        for token in self.context.tokens:
            if token.password and is_stored(token.password) and not is_template(token.password):
                yield StoredSecret(token.user or token.name, token.password)
        for cluster in clusters:
            context = self.connection.context_of(cluster)
            checked_users = [user.lower() for user in context.checked_users]
            for user, source in (*context.passwords.items(), (context.user, context.password)):
                if source and is_stored(source):
                    context_source = self.context.passwords.get(user)
                    is_optional = (
                        user.lower() not in checked_users and context_source is not None and is_template(context_source)
                    )
                    yield StoredSecret(user, source, is_optional, is_for_changes=user.lower() not in checked_users)
