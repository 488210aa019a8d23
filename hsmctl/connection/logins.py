"""Chooses who logs in, reads passwords and other secrets from their sources, and keeps those that were typed."""

from collections.abc import Callable, Collection
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.asking import Asking, is_asking, unless_declined
from hsmctl.base.errors import HsmctlError, Interrupted, NothingTyped, UsageError
from hsmctl.base.secret import Prompt, PromptKind, Secret, SecretCache, Source, SourceKind, is_stored
from hsmctl.base.secret_rounds import RecentSecrets, new_round
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import (
    PLACEHOLDER,
    differs_by_cluster,
    is_template,
)
from hsmctl.base.settings.hints import set_token_cluster
from hsmctl.token.login import Login

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.settings.entries import TokenEntry
    from hsmctl.connection import Connection
    from hsmctl.token.rules.replica import Replica


@dataclass(frozen=True, slots=True)
class LoginSetting:
    """Who logs in, and where the password comes from."""

    user: str
    """Empty for a token whose only user has no name, or if the settings name nobody."""
    source: Source | None
    """None if no setting names the password; it is then typed."""
    prompt_name: str
    """Whose password a prompt asks for. A typed password is kept under this name."""

    @property
    def is_named(self) -> bool:
        """Whether the settings name both a user and a password."""
        return bool(self.user) and self.source is not None

    @property
    def is_stored(self) -> bool:
        """Whether the password can be read without a prompt of hsmctl's."""
        return is_stored(self.source)


class Logins:
    """The logins and other secrets of one connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._stored = RecentSecrets()
        self._passwords = SecretCache()
        self._answers = SecretCache()
        """The secrets of the change that is being planned or applied."""
        self._deletion_passwords: dict[tuple[str, str], Secret | None] = {}
        """By cluster id and user, the typed passwords that the change's deletions list keys with. None stands for one
        that is stored or was declined."""
        self.asking_clusters: set[str] = set()
        """The clusters whose checks have read a source that may ask the operator; "" stands for other tokens."""
        self.fixed_login: Login | None = None
        """The login for all replicas; None if the settings decide."""
        self.known_password: Callable[[str, str], Source | None] | None = None
        """Given a cluster id and a user, returns the source of a password that the context does not name, or None."""

    def copy_for(self, connection: Connection) -> Logins:
        """Return the logins of a copy of the connection, which shares what was typed."""
        clone = copy(self)
        clone._connection = connection
        return clone

    def get(self, target: Replica | Cluster | str | None, user: str = "") -> Login:
        """Return the login that `find` chooses, with its password; prompt if that is not stored.

        Raises UsageError if the password looks like a whole PIN, `user:password`.
        """
        from hsmctl.token.rules.replica import Replica  # the first frame of the UI does not wait for it

        cluster: Cluster | str | None
        if isinstance(target, Replica):
            if self.fixed_login is not None:
                return self.fixed_login
            cluster = target.cluster_id
        else:
            cluster = target
        setting = self.find(target, user)
        prompt = Prompt(PromptKind.PASSWORD, setting.prompt_name)
        password = None if setting.is_stored else self._deletion_passwords.get(_user_key(cluster, setting.user))
        if password is None:
            read = partial(self.secret, setting.source or Source(SourceKind.PROMPT), prompt, cluster)
            password = unless_declined(_user_key(cluster, setting.prompt_name), read)
        if setting.source and setting.source.may_ask:
            self.asking_clusters.add(id_of(cluster or ""))
        if setting.user:
            _refuse_whole_pin(setting.user, password)
        return Login(setting.user, password)

    def replacement_for(self, refused: Login) -> Login | None:
        """Return the login with the password that its store has now; None if that is the same, or cannot be read.

        A source that may open a dialog is not read again.
        """
        source = refused.password.source
        if source is None or source.may_ask:
            return None
        try:
            with new_round():
                password = self.secret(source, Prompt(PromptKind.PASSWORD, refused.user), None)
            _refuse_whole_pin(refused.user, password)
        except Interrupted:
            raise
        except HsmctlError:  # the caller reports the refusal
            return None
        return None if password == refused.password else replace(refused, password=password)

    def find(self, target: Replica | Cluster | str | None, user: str = "") -> LoginSetting:
        """Return who logs in to a replica or a cluster, without reading the password.

        Args:
            user: Any crypto user. The default is the one chosen for the replica, else the one in the settings.
        """
        from hsmctl.token.rules.replica import Replica  # the first frame of the UI does not wait for it

        if isinstance(target, Replica):
            if chosen_user := user or target.user:
                return self._user_setting(target.cluster_id, chosen_user)
            return self._replica_setting(target)
        if user:
            return self._user_setting(target, user)
        entry = self._checking_entry(target)
        return LoginSetting(entry.user, entry.password, entry.user)

    def named_users(self, cluster_id: str) -> tuple[str, ...]:
        """Return the crypto user that checks a cluster's keys and its `crypto_users`, in lower case."""
        checking_user = self._checking_entry(cluster_id).user
        names = self._connection.context_of(cluster_id).crypto_users
        if self.find(cluster_id, checking_user).is_named:
            names = (checking_user, *names)
        return tuple(dict.fromkeys(map(str.lower, names)))

    def has_password(self, target: Replica | Cluster | str, user: str = "") -> bool:
        """Return whether the password of the login that `find` chooses is stored, or was typed already.

        A typed one that was refused no longer counts, unless a deletion holds it: that must fail as with a stored one.
        """
        setting = self.find(target, user)
        if setting.is_stored:
            return True
        cluster_id = target if isinstance(target, str) else target.cluster_id
        key = _user_key(cluster_id, setting.user)
        if key in self._deletion_passwords:
            return self._deletion_passwords[key] is not None
        source = _prompt_source_for(cluster_id) if cluster_id else Source(SourceKind.PROMPT)
        password = self._passwords.find(source, Prompt(PromptKind.PASSWORD, setting.prompt_name))
        return password is not None and not password.was_refused

    def can_get_password(self, cluster_id: str, user: str) -> bool:
        """Return whether a crypto user's password is at hand, or the running work may ask for it."""
        return self.has_password(cluster_id, user) or user.lower() in self.users_to_ask(cluster_id)

    def is_stored_for_token(self, entry: TokenEntry) -> bool:
        """Return whether a token's PIN can be read without a prompt of hsmctl's."""
        return is_stored(entry.password)

    def check_needs_typing(self, cluster: Cluster) -> bool:
        """Return whether a check of the cluster would ask for a password, or for the PIN of one of its tokens."""
        users_are_stored = (
            self.find(cluster.cluster_id, user).is_stored for user in self.named_users(cluster.cluster_id)
        )
        tokens = self._connection.context_of(cluster).tokens
        return not (all(users_are_stored) and all(map(self.is_stored_for_token, tokens)))

    def store_may_ask(self, cluster: Cluster) -> bool:
        """Return whether a password of the cluster comes from a keyring or a command, which can open its own dialog."""
        context = self._connection.context_of(cluster)
        sources = (context.password, *context.passwords.values(), *(token.password for token in context.tokens))
        return any(source and source.may_ask for source in sources)

    def users_to_ask(self, cluster_id: str) -> tuple[str, ...]:
        """Return the users, in lower case, whose passwords the running check asks for unless they are at hand."""
        if not is_asking(Asking.CHECK | Asking.KEYS):
            return ()
        names = [*self.named_users(cluster_id)]
        if is_asking(Asking.KEYS):
            context = self._connection.context_of(cluster_id)
            names = [context.user.lower(), *names, *self._typed_users(context)]
        return tuple(dict.fromkeys(filter(None, names)))

    def _typed_users(self, context: Context) -> list[str]:
        """Return the users with `prompt` under a cluster's `passwords`, unless it only keeps checks from logging in.

        That is so for a retired user, and for a count-only user whose `prompt` hides the context's stored password.
        """
        shared_source = self._connection.context.password_source
        hidden_names = (name for name in context.count_only_users if is_stored(shared_source(name)))
        skipped_names = {name.lower() for name in (*context.retired_users, *hidden_names)}
        typed_names = (name for name, source in context.passwords.items() if not is_stored(source))
        return [name for name in typed_names if name not in skipped_names]

    def hold_for_deletion(self, cluster_id: str, user: str) -> None:
        """Keep a crypto user's password until the change ends, and ask if it is not at hand. An empty entry declines.

        Raises UsageError if what was typed cannot be a password.
        """
        key = _user_key(cluster_id, user)
        if key in self._deletion_passwords:
            return
        setting = self.find(cluster_id, user)
        password = None
        if not self.has_password(cluster_id, user):
            prompt = Prompt(PromptKind.PASSWORD, setting.prompt_name, if_declined="that user's keys are only counted")
            with suppress(NothingTyped):
                password = self._read(SecretCache(), Source(SourceKind.PROMPT), prompt, cluster_id)
                _refuse_whole_pin(setting.user, password)
        elif not setting.is_stored:
            password = self.get(cluster_id, user).password
        self._deletion_passwords[key] = password

    def deletion_users(self, cluster_id: str) -> list[str]:
        """Return the users for whom `hold_for_deletion` has an answer."""
        return [user for held_cluster_id, user in tuple(self._deletion_passwords) if held_cluster_id == cluster_id]

    def secret(self, source: Source, prompt: Prompt, cluster: Cluster | str | None) -> Secret:
        """Return a secret from its source. One that must be typed is asked for once for each cluster."""
        return self._read(self._passwords, source, prompt, cluster)

    def secret_for_change(self, prompt: Prompt, cluster: Cluster | str | None) -> Secret:
        """Return a secret that a change needs: the stored password if there is one, else a typed one.

        Only a user's existing password can be stored; `prompt.owner` is that user. Its source is the user's entry in
        the setting `passwords` or, for the context's own crypto user, the setting `password`. Any other secret, such as
        a new password, is typed, once for each change.

        Args:
            cluster: None only for a secret that belongs to no cluster, such as the passphrase of a key file.
        """
        source = None
        if prompt.kind in (PromptKind.PASSWORD, PromptKind.CURRENT_PASSWORD):
            source = self._source_for_change(prompt.owner, cluster)
        secret = self._read(self._answers, source or Source(SourceKind.PROMPT), prompt, cluster)
        if is_stored(source):
            _refuse_whole_pin(prompt.owner, secret)
        return secret

    def is_stored_for_change(self, user: str, cluster: Cluster | str | None) -> bool:
        """Return whether `secret_for_change` gets the user's present password without a prompt of hsmctl's."""
        return is_stored(self._source_for_change(user, cluster))

    def _source_for_change(self, user: str, cluster: Cluster | str | None) -> Source | None:
        context = self._connection.context_of(cluster)
        source = context.password_source(user)
        if source is None and user.lower() == context.user.lower() and is_stored(context.password):
            return context.password
        return source

    def unsaved_password(self, user: str, cluster: Cluster | str) -> Secret:
        """Return a password that a change has set without saving it, whatever source the settings name for the user.

        It is the new password that was typed for this change. After an interruption it is asked for.
        """
        new_password = self._answers.find(_prompt_source_for(id_of(cluster)), Prompt(PromptKind.NEW_PASSWORD, user))
        if new_password is not None:
            return new_password
        return self._read(self._answers, Source(SourceKind.PROMPT), Prompt(PromptKind.PASSWORD, user), cluster)

    def confirm(self, password: Secret, prompt: Prompt, cluster: Cluster | str | None) -> None:
        """Ask for a typed password a second time, and raise UsageError if the entries differ."""
        if self.secret_for_change(prompt.for_confirmation(), cluster) != password:
            raise UsageError(f"the {prompt}", "the two entries do not match", "try again")

    def carry_answers(self, name: str, cluster_id: str) -> None:
        """Move the secrets that were typed for a planned cluster from its name to its new id."""
        self._answers.move(_prompt_source_for(name), _prompt_source_for(cluster_id))
        self._passwords.move(_prompt_source_for(name), _prompt_source_for(cluster_id))

    def keep_password(self, user: str, cluster_id: str, password: Secret) -> None:
        """Cache a crypto user's password that was just typed, so that its login needs no prompt."""
        self._passwords.forget_refused()
        self._passwords.get_or_read(
            _prompt_source_for(cluster_id), Prompt(PromptKind.PASSWORD, user), lambda _: password
        )

    def forget_refused(self) -> None:
        """Drop the typed passwords that could not be used, so that they are asked for again."""
        self._passwords.forget_refused()
        for key, password in tuple(self._deletion_passwords.items()):
            if password is not None and password.was_refused:
                self._deletion_passwords.pop(key, None)

    def forget_stored(self) -> None:
        """Read every stored secret again, because a store was written."""
        self._stored.forget()

    def note_password_set(self, cluster_id: str, login: Login) -> None:
        """End the refusals of a password that the HSMs now have, and drop the one that was typed for checks."""
        self._passwords.forget_typed(_prompt_source_for(cluster_id), login.user.lower())
        self._connection.state.logins.forget(self._connection.breaker, cluster_id, login)

    def forget_answers(self) -> None:
        """Drop the secrets of a change, which has ended."""
        self._answers.forget()
        self._deletion_passwords.clear()

    def detach_answers(self) -> None:
        """Keep the secrets of this change apart, so that the end of another change does not drop them."""
        self._answers = self._answers.copy()
        self._deletion_passwords = dict(self._deletion_passwords)

    def discard(self, secrets: Collection[Secret]) -> None:
        """Drop exactly these typed secrets."""
        self._answers.discard(secrets)
        self._passwords.discard(secrets)

    def _user_setting(self, cluster: Cluster | str | None, user: str) -> LoginSetting:
        """Return the setting of any crypto user: `password` for the context's own, else the first stored source."""
        context = self._connection.context_of(cluster)
        entry = self._checking_entry(cluster)
        sources = [context.passwords.get(user.lower())]
        if user.lower() == entry.user.lower():
            user = entry.user  # a typed password is kept under the name as it is written
            if context.user and entry.password:
                return LoginSetting(user, entry.password, user)
            sources.insert(0, entry.password)
        cluster_id = id_of(cluster or "")
        tokens = [
            token for token in context.tokens if (token.cluster, token.user.lower()) == (cluster_id, user.lower())
        ]
        stored_sources = filter(is_stored, [*sources, *(token.password for token in tokens)])
        return LoginSetting(user, next(stored_sources, None) or next(filter(None, sources), None), user)

    def _replica_setting(self, replica: Replica) -> LoginSetting:
        """Return the setting in a replica's entry under `tokens`, or else the one of its cluster's context."""
        entry = self._replica_entry(replica)
        name = entry.user or replica.name
        names_a_secret = entry.user and entry.password and entry.password.in_aws  # its username is compared with `name`
        if not names_a_secret and not isinstance(entry, Context) and self._is_ambiguous(name, replica):
            name = f"{name} on {replica.cluster_id or replica.name}"
        return LoginSetting(entry.user, entry.password, name)

    def _replica_entry(self, replica: Replica) -> Context | TokenEntry:
        """Return a replica's entry, with any `{cluster}` in its password's source filled in; else the context."""
        for entry in self._connection.context.tokens:
            if entry.name == replica.name and not (entry.password and is_template(entry.password)):
                return entry
        context = self._connection.context_of(replica.cluster_id)
        return next((entry for entry in context.tokens if entry.name == replica.name), context)

    def _is_ambiguous(self, name: str, replica: Replica) -> bool:
        """Return whether a token's user has a namesake elsewhere, who must not get the same typed password."""
        context = self._connection.context
        if name == context.user:  # the bare name is that of the context's own user, on the context's clusters
            return replica.cluster_id not in (context.clusters or {replica.cluster_id or replica.name})
        namesakes = [entry for entry in context.tokens if (entry.user or entry.name) == name]
        return len({entry.cluster or entry.name for entry in namesakes}) > 1

    def _checking_entry(self, cluster: Cluster | str | None) -> Context | TokenEntry:
        """Return the settings that name the crypto user that checks a cluster's keys.

        That is the cluster's context if it has a user, and otherwise the first of the cluster's tokens that has one.
        """
        context = self._connection.context_of(cluster)
        if context.user or not cluster:
            return context
        cluster_id = id_of(cluster)
        return next((token for token in context.tokens if token.cluster == cluster_id and token.user), context)

    def _read(self, cache: SecretCache, source: Source, prompt: Prompt, cluster: Cluster | str | None) -> Secret:
        """Read a secret, or take it from the cache. A secret typed for one cluster is never used for another.

        Before an existing password is prompted for, `known_password` may supply a source for it.

        Raises UsageError if the source still contains the placeholder `{cluster}`.
        """
        if is_template(source):
            why = f"its source has {PLACEHOLDER}, and it is not known which cluster is meant"
            raise UsageError(prompt, why, set_token_cluster())
        if source.is_read_once:  # it is kept for checks and changes alike
            return self._passwords.get_or_read(source, prompt, self._connection.ask)
        if is_stored(source):
            now = self._connection.clock.monotonic()
            return self._stored.get_or_read(source, prompt, lambda: self._read_from_aws(source, prompt), now)
        if not cluster:
            return cache.get_or_read(source, prompt, self._connection.ask)
        cluster_id = id_of(cluster)
        is_existing = prompt.kind in (PromptKind.PASSWORD, PromptKind.CURRENT_PASSWORD)
        if is_existing and self.known_password and (known_source := self.known_password(cluster_id, prompt.owner)):
            return self._read(cache, known_source, prompt, cluster)
        return cache.get_or_read(
            _prompt_source_for(cluster_id),
            prompt,
            lambda _: self._connection.ask(self._prompt_with_cluster(prompt, cluster_id)),
        )

    def _prompt_with_cluster(self, prompt: Prompt, cluster_id: str) -> Prompt:
        """Return the prompt with the cluster's id, where the operator could think of another cluster.

        That is so if the settings can differ by cluster, or if another cluster is known.
        """
        if prompt.owner.endswith(cluster_id):
            return prompt
        other_clusters = self._connection.known_cluster_ids() - {cluster_id}
        if not other_clusters and not differs_by_cluster(self._connection.context):
            return prompt
        return Prompt(prompt.kind, prompt.owner, again=prompt.again, cluster=cluster_id, if_declined=prompt.if_declined)

    def _read_from_aws(self, source: Source, prompt: Prompt) -> Secret:
        """Read a secret in AWS. It is refused if it names another user than the prompt does."""
        from hsmctl.aws.secrets import AwsPassword

        tokens_without_user = {entry.name for entry in self._connection.context.tokens if not entry.user}
        user = "" if prompt.owner in tokens_without_user else prompt.owner
        return AwsPassword(self._connection.aws, source, user).read_required()


def id_of(cluster: Cluster | str) -> str:
    """Return the id of a cluster, or the id or name that was given."""
    if isinstance(cluster, str):
        return cluster
    return cluster.cluster_id


def _user_key(cluster: Cluster | str | None, user: str) -> tuple[str, str]:
    return id_of(cluster or ""), user.lower()


def _prompt_source_for(cluster: str) -> Source:
    """Return the cache key for the secrets that were typed for a cluster, given its id or name."""
    return Source(SourceKind.PROMPT, (cluster,))


def _refuse_whole_pin(user: str, password: Secret) -> None:
    """Refuse a password that looks like a whole PIN, `user:password`; it would waste a login attempt."""
    if password.reveal().startswith(f"{user}:"):
        why = f"not used, because it begins with '{user}:' and hsmctl adds the user name itself"
    elif ":" in password.reveal():
        why = "not used, because it has a colon, which no CloudHSM password has"
    else:
        return
    if password.source is None:
        password.was_refused = True
    raise UsageError(f"password of {user}", why, "write only the password")
