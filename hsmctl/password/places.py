"""Finds out which clusters read a stored password, so that replacing it for one does not lock out another.

For example, two clusters both read their admin's password from `secretsmanager:hsm/admin`. Changing it on the first
would overwrite the secret, and logins to the second would fail. So every step that replaces a password takes its
preconditions from `PasswordPlaces`. So does every hint with a `config set` command for a password, such as
the one that gives the second cluster its own secret.

Clusters share a place if they inherit it from their context, or if another context names it too.

Three settings name passwords: `password` for the crypto user in `user`, `passwords.NAME` for any user, and the
`password` of each entry in `tokens`, the list of PKCS#11 tokens.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import combinations

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.cluster_section import own_section
from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.secret import Source, SourceKind, is_stored
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import ID_PREFIX, every_variant, for_cluster
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.hints import PASSWORD_SOURCE, USER, ClusterSection, config_set_in, password_key, set_token
from hsmctl.base.settings.loader import config_path, read
from hsmctl.base.settings.typed import typed_source
from hsmctl.base.text_format import list_names
from hsmctl.change.rules.plan import Precondition
from hsmctl.connection import Service
from hsmctl.host.rules.user import KMS_USER, Role
from hsmctl.password.history import ReplacedPasswords, real_place, source_text
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.password.rules.stored_password import StoredPassword
from hsmctl.password.same_place import SecretLocation, is_same_place

_WITHOUT_USERS = (
    ClusterState.CREATE_IN_PROGRESS,
    ClusterState.UNINITIALIZED,
    ClusterState.INITIALIZE_IN_PROGRESS,
    ClusterState.INITIALIZED,
)
"""The states in which a cluster that was not restored from a backup has no users yet."""
_ANY_LOGIN = {"user": USER, "password": PASSWORD_SOURCE}
"""Placeholder settings for a hint that asks for any crypto user and its password."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedPlace:
    """A user whose password two clusters read from one place, although they are not copies of each other."""

    user: str
    clusters: tuple[str, str]
    """The display names of the two clusters, the older first."""
    fix: Command
    """The command that gives the newer cluster its own place."""


class PasswordPlaces(Service):
    """Knows the place of each password, and the other clusters that rely on it."""

    def source(self, cluster: Cluster | str, user: str) -> Source | None:
        """Return the source of a user's password: the one for changes, or else the one for key commands.

        Changes use `passwords.NAME`, or the setting `password` if that can be written to. Key commands also use a
        `password` that cannot, such as a command.
        """
        context = self.connection.context_of(cluster)
        return context.password_source(user) or sources_by_user(context.user, context).get(user)

    def stored_password(self, cluster: Cluster, user: str, source: Source | None) -> StoredPassword:
        """Describe a stored password: who else reads it, and when it last changed. No host is asked.

        Raises:
            HsmctlError: the journal or the clusters cannot be read.
        """
        readers = [_display_name(other) for other in self.readers(cluster, user, source)]
        return StoredPassword(
            user=user,
            place=real_place(source_text(source)),
            is_typed=not is_stored(source),
            name_place=self.own_place_command(cluster, user),
            shared_with=(*readers, *self._contexts_elsewhere(user, _comparison_key(source))),
            is_restored=bool(cluster.source_backup_id),
            change=self.use(ReplacedPasswords).last_change(cluster.cluster_id, user),
        )

    def readers(self, cluster: Cluster, user: str, source: Source | None) -> list[Cluster]:
        """Return the other clusters of the region whose settings name the same store or command for this user."""
        return self._readers_of(cluster, user, _comparison_key(source))

    def other_owners(self, cluster: Cluster, user: str, source: Source | None) -> list[str]:
        """Return the other clusters and contexts whose password the source may hold.

        The caller is about to set the stored password on `cluster`, and asks for confirmation if it may be another
        cluster's. The settings are the first evidence: the other clusters that read the source and may have the user,
        and the contexts of other regions or accounts that name it.

        If the settings show none, the journal of past changes decides. If hsmctl has set this password on `cluster`, it
        is the cluster's own and the result is empty. Otherwise the result is the clusters on which hsmctl has set it.
        """
        readers = self.readers(cluster, user, source)
        owners = [_display_name(other) for other in readers if self._may_have_user(other, user)]
        owners += self._contexts_elsewhere(user, _comparison_key(source))
        journal_cluster_ids = self._clusters_set_from(self.use(Passwords).place_of(source, user))
        if owners or cluster.cluster_id in journal_cluster_ids:
            return owners
        return sorted(journal_cluster_ids)

    def find_shared_places(self, clusters: Sequence[Cluster]) -> list[SharedPlace]:
        """Return the places that two of these clusters read, although they are not copies of each other.

        Copies began with the same passwords. Unrelated clusters may have different ones, and logins with the wrong one
        lock the user. A place is reported only if both clusters may have the user, and only once for each newer cluster
        and user. `kmsuser`, as which AWS KMS logs in, is not examined.
        """
        shared: dict[tuple[str, str], SharedPlace] = {}
        oldest_first = sorted(clusters, key=lambda cluster: str(cluster.created))
        for older, newer in combinations(oldest_first, 2):
            if _are_copies(older, newer):
                continue
            older_context = self.connection.context_of(older)
            newer_context = self.connection.context_of(newer)
            for user in sorted(_users(newer_context) - {KMS_USER}):
                older_places = _places(older_context, user, older.cluster_id)
                newer_places = _places(newer_context, user, newer.cluster_id)
                is_common = any(self._is_among(place, older_places) for place in newer_places)
                if not is_common or (newer.cluster_id, user) in shared:
                    continue
                if self._may_have_user(older, user) and self._may_have_user(newer, user):
                    titles = (_display_name(older), _display_name(newer))
                    fix = self.own_place_command(newer, user)
                    shared[newer.cluster_id, user] = SharedPlace(user=user, clusters=titles, fix=fix)
        return list(shared.values())

    def own_place_command(self, cluster: Cluster, user: str, place: str = PASSWORD_SOURCE) -> Command:
        """Return the command that sets a place for this cluster alone, even if it is the only cluster.

        It normally writes to the cluster's section. If the settings name no crypto user and no password for `user`, but
        a token entry of the cluster logs in as `user`, it changes that entry instead.

        Args:
            place: The place to set; by default a placeholder that the operator fills in.
        """
        context = self.connection.context_of(cluster)
        if not context.user and user not in context.passwords:
            for token in context.tokens:
                if (token.cluster, token.user.lower()) == (cluster.cluster_id, user):
                    return set_token(token.name, password=place)
        section = own_section(self.context, cluster, self.account.describe_clusters)
        return section.command(self.settings(cluster, section, user, place))

    def missing_place_command(self, cluster_id: str, *users: str) -> Command:
        """Return the command that sets the missing places of a cluster's users, and affects no other cluster.

        Args:
            cluster_id: The cluster's id, or its name if it has yet to be created.
        """
        section = self.section(cluster_id)
        values: dict[str, str] = {}
        for user in users:
            values |= self.settings(cluster_id, section, user, PASSWORD_SOURCE)
        return config_set_in(section, values)

    def missing_login_hint(self, cluster_id: str) -> str:
        """Return what to do if a cluster has no crypto user whose password can be read without a prompt."""
        if user := self.connection.context_of(cluster_id).user:
            return "say where the crypto user's password is stored: " + self.missing_place_command(cluster_id, user)
        return "add a crypto user to the context: " + config_set_in(self.section(cluster_id), _ANY_LOGIN)

    def mfa_hint(self, cluster_id: str, user: str) -> str:
        """Return how to make a cluster's checks pass although they cannot log in as a crypto user with MFA."""
        section = self.section(cluster_id)
        if user == self.connection.context_of(cluster_id).user.lower():
            return "name a crypto user without MFA: " + config_set_in(section, _ANY_LOGIN)
        return "compare its keys by count: " + config_set_in(
            section, self.count_only_settings(cluster_id, section, user)
        )

    def count_only_settings(self, cluster_id: str, section: ClusterSection | None, user: str) -> dict[str, str]:
        """Return the settings that make checks count a user's keys instead of listing them.

        Args:
            section: Where the settings will be written; None for the context itself.
        """
        count_only_users = dict.fromkeys((*self.table(section).count_only_users, user))
        values = {"count_only_users": ",".join(count_only_users)}
        crypto_users = self.connection.context_of(cluster_id).crypto_users
        if user in map(str.lower, crypto_users):
            values["crypto_users"] = ",".join(other for other in crypto_users if other.lower() != user)
        return values

    def table(self, section: ClusterSection | None) -> Context | ClusterEntry:
        """Return the settings that are written in a section, or those of the context if it is None.

        Inherited settings are not included. A section that does not exist yet is empty, unless it is to start as a copy
        of the section that `section.like` names; the result is then that one.
        """
        if section:
            return self.context.cluster.get(section.like or section.name, ClusterEntry())
        return self.context

    def section(self, cluster_id: str) -> ClusterSection | None:
        """Return the section for a cluster's settings; None if it is the context's only cluster.

        If the context has no sections yet, the result is None only if the cluster is known to be the only one: from the
        setting `clusters`, or else from a complete list of the account's clusters. Otherwise it is a section under
        `cluster_id`.

        If the context has sections, an existing one under `cluster_id` is used, and a cluster that has yet to be
        created gets one under its name. For any other, `own_section` finds a section that no other cluster shares.
        Finding one that is keyed by the cluster's name costs a request to AWS.

        Args:
            cluster_id: The cluster's id, or its name if it has yet to be created. If it is empty, the result is None.
        """
        if not cluster_id:
            return None
        if not self.context.cluster:
            names = self.account.names
            other_ids = set(self.context.clusters or names.by_id) - {cluster_id}
            is_only = not other_ids and (self.context.clusters or names.is_complete)
            return None if is_only else ClusterSection(cluster_id)
        if cluster_id in self.context.cluster or not cluster_id.startswith(ID_PREFIX):
            return ClusterSection(cluster_id)
        return own_section(self.context, self.account.find_in_any_region(cluster_id), self.account.describe_clusters)

    def settings(self, cluster: Cluster | str, section: ClusterSection | None, user: str, place: str) -> dict[str, str]:
        """Return the settings for a section or the context that make checks and changes read this place.

        The setting is `password` for the cluster's crypto user, and `passwords.NAME` for any other. An existing
        `passwords.NAME` is replaced for the crypto user too, because changes prefer it to `password`.
        """
        values = {password_key(self.connection.context_of(cluster).user, user): place}
        if user.lower() in self.table(section).passwords:
            values[f"passwords.{user}"] = place
        return values

    def sole_use(self, cluster: Cluster, user: str, place: str) -> Precondition:
        """Return the precondition that no other user or cluster logs in with a password that is to be replaced.

        The clusters of another region or account cannot be asked, so a context that names the place counts as one.
        """
        place_text = self.use(Passwords).describe_place(place, user)
        if other_user := self._other_reader(cluster, user, place):
            return Precondition(
                what=f"no other user's password is read from {place_text}",
                problem=f"the password of {other_user} is also read from {place_text}",
                holds=False,
                why=f"{other_user} could no longer log in",
                fix=f"copy the password to a place that only {other_user} reads, and name that in the context",
            )
        readers = [other for other in self._readers_of(cluster, user, place) if self._may_have_user(other, user)]
        why = ""
        fix = ""
        if readers:
            why = list_names([reader.cluster_id for reader in readers])
            fix = "copy the password to a place of its own, and name that: " + self.own_place_command(readers[0], user)
            context_names = self._contexts_reading(readers[0], user, place)
            if self.context.name not in context_names:
                why += f", in the context {context_names[0]}"
                fix = f"copy the password to a place of its own, and name that in the context {context_names[0]}"
        elif contexts_elsewhere := self._contexts_elsewhere(user, place):
            why = f"it is named in {list_names(contexts_elsewhere)}, for another region or account"
            fix = f"copy the password to a place of its own, and name that in {contexts_elsewhere[0]}"
        return Precondition(
            what=f"no other cluster reads the password of {user} from {place_text}",
            problem=f"another cluster reads the password of {user} from {place_text}",
            holds=not why,
            why=why,
            fix=fix,
        )

    def check_sink(self, cluster: Cluster, user: str, sink: str) -> None:
        """Refuse a --sink from which the context reads another user's password, for any of its clusters.

        Raises Conflict in that case, unless the place is already this user's too.
        """
        if not sink:
            return
        passwords = self.use(Passwords)
        place = passwords.place(user, sink, cluster)
        own_context = self.connection.context_of(cluster)
        if self._is_among(place, _places(own_context, user)):
            return
        if other_user := self._other_reader(cluster, user, place):
            raise Conflict(
                f"{passwords.describe_place(place, user)} cannot hold the password of {user}",
                f"the context reads the password of {other_user} from there",
                "give --sink another place",
            )

    def _other_reader(self, cluster: Cluster, user: str, place: str) -> str:
        """Return another user, or "a token", whose password any context reads from this place; else empty."""
        contexts = list(map(self.connection.context_of, (cluster, *self._other_clusters(cluster))))
        contexts += [variant for context in self._other_contexts() for variant in every_variant(context)]
        for context in contexts:
            home = SecretLocation(context.region, context.account_id)
            for other in sorted(_users(context) - {user}):
                if self._is_among(place, _places(context, other), home):
                    return other or "a token"
        return ""

    def needs_copy(self, cluster: Cluster, user: str, role: Role, place: str) -> bool:
        """Return whether the old password must be kept before it is replaced, because others may need it.

        An admin's is always kept, because restoring a backup needs it. A crypto user's is kept if a clone with the same
        passwords may exist: if this cluster was restored from a backup, if the region has another cluster with users,
        or if another context reads the same place, even for another region or account.
        """
        if role is Role.ADMIN or cluster.source_backup_id or self._other_clusters(cluster):
            return True
        # An empty `SecretLocation` matches every region and account.
        return any(
            self._is_among(place, _places(context, user), SecretLocation()) for context in self._other_contexts()
        )

    def reuse_warnings(self, cluster: Cluster, user: str, place: str) -> Iterator[str]:
        """Yield a warning if a user is about to get a stored password that another cluster has too."""
        if not place or not self.use(Passwords).has(place, user, cluster):
            return
        owners = {reader.cluster_id for reader in self._readers_of(cluster, user, place)}
        owners |= self._clusters_set_from(place) - {cluster.cluster_id}
        if owners:
            yield (
                f"{user} gets the same password as on {list_names(sorted(owners))}, from "
                f"{self.use(Passwords).describe_place(place, user)}; to give each cluster its own, "
                f"put {{cluster}} in that name"
            )

    def _clusters_set_from(self, place: str) -> set[str]:
        """Return the ids of the clusters that got the password in a store, according to the journal.

        Two values of `place` name no store: the empty text stands for a prompt, and `FROM_CONTEXT` for a source that
        cannot be written to, such as a command.
        """
        if place in ("", FROM_CONTEXT):
            return set()
        operations = self.use(Passwords).operations_that_set(place)
        return {operation.found.get("cluster_id", "") for operation in operations} - {""}

    def _contexts_elsewhere(self, user: str, place: str) -> list[str]:
        """Return "the context NAME" for each context of another region or account that names the place.

        The clusters of such a context cannot be listed from here, so its own settings and each of its sections are
        searched (`every_variant`). A secret's name without an ARN is looked up in the *home* of its context, that is,
        its region and account. The same name in another home is therefore a different secret.
        """
        descriptions = []
        for context in self._other_contexts():
            home = SecretLocation(context.region, context.account_id)
            places = {their_place for variant in every_variant(context) for their_place in _places(variant, user)}
            if home.differs_from(self.use(Passwords).home) and self._is_among(place, places, home):
                descriptions.append(f"the context {context.name}")
        return descriptions

    def _is_among(self, place: str, places: set[str], their_home: SecretLocation | None = None) -> bool:
        """Return whether a place is one of `places`, in any spelling.

        Args:
            their_home: The region and account in which the names in `places` are looked up; by default this context's.
        """
        home = self.use(Passwords).home
        return any(is_same_place(real_place(place), home, other, their_home or home) for other in places)

    def _readers_of(self, cluster: Cluster, user: str, place: str) -> list[Cluster]:
        """Return the other clusters for which any context reads the user's password from this place."""
        return [other for other in self._other_clusters(cluster) if self._contexts_reading(other, user, place)]

    def _contexts_reading(self, cluster: Cluster, user: str, place: str) -> list[str]:
        """Return the names of the contexts that read a cluster user's password there, this one first."""
        names = []
        for context in (self.context, *self._other_contexts()):
            if not self._includes(context, cluster):
                continue
            settings = for_cluster(context, cluster.cluster_id, cluster.name)
            if self._is_among(place, _places(settings, user, cluster.cluster_id)):
                names.append(context.name)
        return names

    def _includes(self, context: Context, cluster: Cluster) -> bool:
        """Return whether a cluster of this region belongs to a context.

        A context without the setting `clusters` has all clusters of its account and region. It counts as being for this
        account if it names the same account id, or else the same AWS profile.
        """
        if context.clusters:
            return cluster.cluster_id in context.clusters
        if SecretLocation(context.region, context.account_id).differs_from(self.use(Passwords).home):
            return False
        has_same_account = bool(context.account_id) and context.account_id == self.context.account_id
        return has_same_account or context.profile == self.context.profile

    def _other_clusters(self, cluster: Cluster) -> list[Cluster]:
        """Return the other clusters of the region that have users."""
        clusters = self.account.describe_clusters()
        return [other for other in clusters if other.cluster_id != cluster.cluster_id and _has_users(other)]

    def _other_contexts(self) -> list[Context]:
        """Return the other contexts of the configuration file; none for the lab, which has its own secrets."""
        if self.context.conveniences.own_secrets:
            return []
        return [context for name, context in read(config_path()).items() if name != self.context.name]

    def _may_have_user(self, cluster: Cluster, user: str) -> bool:
        """Return whether a cluster has the user, or cannot be asked."""
        with suppress(HsmctlError), self.connection.console.open(cluster.cluster_id) as console:
            return any(listed_user.name == user for listed_user in console.users())
        return True


def sources_by_user(user: str, table: Context | ClusterEntry) -> dict[str, Source]:
    """Return the source of each password in a context or a section whose crypto user is `user`."""
    if user and table.password:
        return {**table.passwords, user.lower(): table.password}
    return dict(table.passwords)


def _users(context: Context) -> set[str]:
    """Return the users whose passwords a context may name, in lower case; "" stands for a token without users."""
    names = (*context.passwords, context.user, *(token.user for token in context.tokens))
    return {name.lower() for name in names}


def _places(context: Context, user: str, cluster_id: str = "") -> set[str]:
    """Return the places from which a context reads a user's password.

    Args:
        cluster_id: If given, only this cluster's tokens are considered.
    """
    sources = [context.passwords.get(user)]
    if context.user.lower() == user:
        sources.append(context.password)
    tokens = (token for token in context.tokens if cluster_id in ("", token.cluster))
    sources += [token.password for token in tokens if token.user.lower() == user]
    return {_comparison_key(source) for source in sources} - {""}


def _comparison_key(source: Source | None) -> str:
    """Return a text that is equal for sources of the same value; empty for one that is given anew in each run.

    It is not to be shown, because the arguments of a command may be secret.
    """
    if source is None or source.kind in (SourceKind.PROMPT, SourceKind.FD):
        return ""
    if source.file:
        return real_place(f"file:{source.file}")
    return real_place(typed_source(source))


def _display_name(cluster: Cluster) -> str:
    return ClusterNames({cluster.cluster_id: cluster.name}).full(cluster.cluster_id)


def _are_copies(first: Cluster, second: Cluster) -> bool:
    """Return whether two clusters descend from the same one, as their common cluster certificate shows."""
    return bool(first.certificates.cluster) and first.certificates.cluster == second.certificates.cluster


def _has_users(cluster: Cluster) -> bool:
    if cluster.state.is_deleted:
        return False
    if cluster.source_backup_id:  # a restored cluster has them before its first HSM
        return True
    return cluster.state not in _WITHOUT_USERS
