"""The third part of `config setup`: asks where the passwords of a cluster's crypto users are stored.

`Setup` in `service.py` calls `UserSetup.run` for each cluster with a working client host. The operator names a source
or place, such as `secretsmanager:NAME`, and never the password itself. It is tested by a login and then saved. A
skipped user becomes "count only": checks compare the number of its keys, but do not list them.
"""

import json
from collections.abc import Sequence
from functools import partial

from hsmctl.app.setup.dialog import YES, SetupQuestion
from hsmctl.app.setup.draft import Draft, SetupInterview, title
from hsmctl.aws.cluster import Cluster
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.marks import Mark
from hsmctl.base.secret import SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.hints import OR_PROMPT, PASSWORD_SOURCE, ClusterSection
from hsmctl.base.settings.typed import typed_source
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.host.io.cli_console import CliConsole
from hsmctl.host.rules.user import KMS_USER, HsmUser
from hsmctl.password.history import source_text
from hsmctl.password.places import PasswordPlaces, sources_by_user
from hsmctl.sync.listing.key_listing import KeyListings, ListingLogins

_PLACE_HELP = (
    "Give a place, not the password: secretsmanager:NAME, ssm:NAME, file:PATH, keyring:SERVICE/USER or prompt. "
    + OR_PROMPT
)


class UserSetup:
    """Asks for the passwords that the context lacks. None is tried without the operator's consent."""

    def __init__(self, conversation: SetupInterview, draft: Draft, cluster: Cluster, *, is_new: bool) -> None:
        """Prepare the questions for one cluster.

        Args:
            is_new: Whether the cluster is new in a context that has other clusters. The passwords that it inherits from
                the context are then theirs.
        """
        self._conversation = conversation
        self._draft = draft
        self._connection = draft.connection
        self._places = draft.connection.use(PasswordPlaces)
        self._cluster = cluster
        self._is_new = is_new
        self._users: Sequence[HsmUser] = ()
        self._allowed_users: list[str] = []
        self._skipped_users: list[str] = []
        self.untried_users: list[str] = []
        """The users whose password a later check will get, although it was not tried."""
        self.used_answers: set[str] = set()
        """The keys of `Answers.password_sources` that name a user of this cluster."""

    def run(self, host: str) -> list[str]:
        """Ask about the cluster's users, and return those that a check may log in as.

        A user is asked about if the settings do not cover it, or if --password-source names it. The passwords of the
        other users are only tested. The user that AWS KMS logs in as is left out.

        Raises HsmctlError if the users cannot be listed.

        Args:
            host: The client host on which cloudhsm-cli runs.
        """
        cluster = self._cluster
        with self._connection.console.open(cluster.cluster_id, host) as console:
            self._users = console.users()
            names = [user.name for user in self._users if user.may_own_keys and user.name != KMS_USER]
            self._show_inventory(names)
            option_sources = {name: self._source_from_options(name) for name in names}
            configured_users = [name for name in names if self._is_configured(name) and not option_sources[name]]
            for name in names:
                if name not in configured_users:
                    question = SetupQuestion(text=f"Where is the password of {name}?", about=_PLACE_HELP)
                    self._ask_for_source(console, name, question, option_sources[name])
            if configured_users:
                self._test_configured_users(console, configured_users)
        for name in self._skipped_users:
            self._save_as_count_only(name)
        self._keep_user(names)
        return self._allowed_users

    def _keep_user(self, names: Sequence[str]) -> None:
        """Name a `user` although every password was skipped, so that key commands ask for it.

        A script may give the passwords in a later run, so it gets a user only if there is no choice.
        """
        candidates = [user.name for user in self._users if user.name in names and not user.mfa]
        may_choose = self._conversation.dialog.can_ask or len(names) == 1
        if candidates and may_choose and not self._connection.logins.find(self._cluster.cluster_id).user:
            self._draft.save({"user": candidates[0]}, self._draft.section(self._cluster))

    def _test_configured_users(self, console: CliConsole, names: Sequence[str]) -> None:
        """Test the passwords that the context already names, and ask for a new place if one fails."""
        if not self._has_consent(f"Log in as {list_names(names)} for the check?"):
            self._omit_untried(names)
            return
        for name in names:
            try:
                self._test_login(console, name)
            except Interrupted:
                raise
            except HsmctlError as error:
                self._conversation.fail(error)
                self._ask_for_source(
                    console,
                    name,
                    SetupQuestion(text=f"Where is the current password of {name}?", about=_PLACE_HELP),
                    "",
                )
            else:
                self._allowed_users.append(name)

    def _show_inventory(self, names: Sequence[str]) -> None:
        """Show the number of the cluster's keys and the names of its crypto users."""
        users = f"{pluralize(len(names), 'crypto user')}{': ' if names else ''}{list_names(names)}"
        key_count = self._connection.use(KeyListings).count(self._cluster).keys
        inventory = users if key_count is None else f"{pluralize(key_count, 'key')} and {users}"
        self._conversation.dialog.tell(Mark.REPORTED, f"{title(self._cluster)} has {inventory}")

    def _source_from_options(self, name: str) -> str:
        """Return the source that --password-source gives for a user, and mark it as used; empty if none."""
        sources = self._conversation.answers.password_sources
        for key in (f"{self._cluster.cluster_id}/{name}", f"{self._cluster.name}/{name}", name):
            if key in sources:
                self.used_answers.add(key)
                return sources[key]
        return ""

    def _is_configured(self, name: str) -> bool:
        """Return whether the context says how this user of this cluster logs in."""
        cluster_id = self._cluster.cluster_id
        if self._inherits_password(name):
            return False
        is_named = name in self._connection.logins.named_users(cluster_id)
        return is_named or self._connection.logins.find(cluster_id, name).is_stored

    def _inherits_password(self, name: str) -> bool:
        """Return whether the user would get the password of a namesake in another cluster."""
        context = self._draft.context
        shared = sources_by_user(context.user, context).get(name)
        in_force = self._connection.logins.find(self._cluster.cluster_id, name).source
        return self._is_new and shared is not None and shared == in_force

    def _ask_for_source(self, console: CliConsole, name: str, question: SetupQuestion, option_source: str) -> None:
        """Ask where a user's password is, then test and save it; if the question is skipped, report that.

        A skipped user is later saved as count only, if an operator chose to skip it or it would otherwise inherit the
        password of another cluster's user. A script that merely gives no source leaves the settings as they are.

        Args:
            option_source: The source from --password-source, which is tried first; empty if there is none.
        """
        if self._conversation.ask_until_accepted(question, partial(self._test_and_save, console, name), option_source):
            return
        self._draft.drop()
        says = f"The keys of {name} are only counted"
        is_decided = self._conversation.dialog.can_ask  # a missing option in a script is no decision to skip
        if self._inherits_password(name) or is_decided:
            self._skipped_users.append(name)
            if place := source_text(self._connection.logins.find(self._cluster.cluster_id, name).source):
                says += f", and this cluster does not read {place}"
        elif self._is_configured(name):
            says += " now; the context keeps the place of its password"
        options = {} if self._conversation.dialog.can_ask else {"--password-source": Blank(f"{name}={PASSWORD_SOURCE}")}
        fix = Command("config setup", cluster=None, options=options)
        self._conversation.omit(says, fix)

    def _save_as_count_only(self, name: str) -> None:
        """Save that no check of this cluster asks for a user's password, or logs in with an inherited one.

        The user is added to `count_only_users`. If it was the default user and a check would use its password, another
        takes its place. If a stored password still applies to it, the cluster's section overrides that with "prompt".
        """
        section = self._draft.section(self._cluster)
        is_default_user = name == self._connection.context_of(self._cluster).user.lower()
        if is_default_user and self._connection.logins.find(self._cluster.cluster_id, name).source:
            self._choose_other_user()
        if section is None and self._connection.logins.find(self._cluster.cluster_id, name).is_stored:
            section = ClusterSection(self._cluster.cluster_id)  # so that the context keeps the place
        settings = self._places.count_only_settings(self._cluster.cluster_id, section, name)
        if self._connection.logins.find(self._cluster.cluster_id, name).is_stored:
            settings |= self._places.settings(self._cluster, section, name, SourceKind.PROMPT)
        self._draft.save(settings, section)

    def _choose_other_user(self) -> None:
        """Make a user whose password was not skipped the default for key commands, if there is one."""
        for user in self._users:
            source = self._connection.logins.find(self._cluster.cluster_id, user.name).source
            if source and user.may_own_keys and user.name not in (KMS_USER, *self._skipped_users):
                settings = {"user": user.name, "password": typed_source(source)}
                self._draft.save(settings, self._draft.section(self._cluster))
                return

    def _count_only_users(self) -> set[str]:
        return {user.lower() for user in self._own_settings().count_only_users}

    def _own_settings(self) -> Context | ClusterEntry:
        """Return the saved settings of the cluster's section, or of the context if it has no section."""
        return self._places.table(self._draft.section(self._cluster))

    def _test_and_save(self, console: CliConsole, name: str, source: str) -> None:
        """Read the password from a source, test it if the operator agrees, and save the source."""
        section = self._draft.section(self._cluster)
        self._draft.drop()
        settings = self._user_settings(name, source)
        if name in self._count_only_users():
            settings["count_only_users"] = json.dumps(sorted(self._count_only_users() - {name}))
        self._draft.try_out(settings, section)
        if source != SourceKind.PROMPT:
            self._read_login(name)  # reads the password, which costs no attempt
        may_try = self._has_consent(f"Test it now? A wrong password counts towards locking {name}.")
        if may_try:
            self._test_login(console, name)
        self._draft.save(settings, section)
        if may_try:
            self._allowed_users.append(name)
        else:
            self._omit_untried([name])

    def _test_login(self, console: CliConsole, name: str) -> None:
        """Log in as a user and show how many keys it sees; raise the error if that fails."""
        listing = self._connection.use(KeyListings).list_on_console(console, self._read_login(name), only_count=True)
        if name in listing.errors:
            self._connection.logins.forget_refused()
            raise listing.errors[name]
        # With `only_count`, no key is listed, and `missed_keys` is the number of all keys that the user sees.
        self._conversation.dialog.tell(Mark.REPORTED, f"{name} sees {pluralize(listing.missed_keys, 'key')}")

    @asking(Asking.KEYS)
    def _read_login(self, name: str) -> ListingLogins:
        """Read a user's password without logging in; raise the error if it cannot be read."""
        listings = self._connection.use(KeyListings)
        logins = listings.logins(self._cluster.cluster_id, self._users, only=[name])
        if name in logins.left_out.errors:
            raise logins.left_out.errors[name]
        return logins

    def _user_settings(self, name: str, source: str) -> dict[str, str]:
        """Return the settings that name the source of a user's password.

        The first user with a password becomes the context's `user`, which key commands log in as. A later user whose
        password is typed is added to `crypto_users`, because a plain check prompts only for the users named there.
        """
        context = self._connection.context_of(self._cluster)
        has_user = any(user.name == context.user.lower() for user in self._users)
        if not context.checked_users[0] or (self._is_new and not has_user):
            return {"user": name, "password": source}
        section = self._draft.section(self._cluster)
        settings = self._places.settings(self._cluster, section, name, source)
        if source == SourceKind.PROMPT and "password" not in settings and name not in context.crypto_users:
            settings["crypto_users"] = json.dumps([*context.crypto_users, name])
        return settings

    def _has_consent(self, text: str) -> bool:
        """Return whether a password may be tried: by --test-passwords, or else by asking this question."""
        consent = self._conversation.answers.test_passwords
        if consent is None:
            return bool(self._conversation.ask(SetupQuestion(text=text, default=YES, is_yes_or_no=True)))
        return consent

    def _omit_untried(self, names: Sequence[str]) -> None:
        find_login = partial(self._connection.logins.find, self._cluster.cluster_id)
        can_ask = self._conversation.dialog.can_ask
        self.untried_users += (name for name in names if can_ask or find_login(name).is_stored)
        fix = Command("sync check", cluster=self._cluster.cluster_id)
        self._conversation.omit(
            f"No password of {list_names(names)} was tried, so those keys are only counted now", fix
        )
