"""Reads, generates and saves the passwords of HSM users, for the steps that set a password.

A new password is saved and read back before it is set on the HSMs, so that it cannot be lost. The place "" means that
the password is typed.
"""

import secrets
import string
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import cast

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.secrets import AwsPassword
from hsmctl.base.errors import Conflict, UsageError, after_change, file_errors
from hsmctl.base.password_flaws import is_placeholder
from hsmctl.base.polling import Wait, poll_until
from hsmctl.base.private_files import private_folder
from hsmctl.base.secret import Prompt, PromptKind, Secret, Source, SourceKind, aws_source
from hsmctl.base.settings.clusters import PLACEHOLDER, cluster_folder_roots, placeholder_value
from hsmctl.change.rules.operation import Operation, StepState
from hsmctl.change.rules.plan import Effect
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.host.rules.user import check_password
from hsmctl.password.io.storage import PasswordFile, PasswordStorage, password_storage
from hsmctl.password.rules.typed_place import TYPED, is_typed
from hsmctl.password.same_place import SecretLocation, is_same_place

PASSWORD_LENGTH = 24
"""The length of generated passwords. CloudHSM allows 8 to 32 characters. A password cannot have a colon, because that
separates it from the user name in a PKCS#11 PIN."""

FROM_CONTEXT = "context"
"""The place of a password whose source in the context cannot be written to, such as a command."""


_VISIBLE_WITHIN = timedelta(minutes=2)
"""How long to wait for Secrets Manager or Parameter Store to return a value that was just stored."""


class Passwords(Service):
    """Reads and saves passwords by their places."""

    def place(self, user: str, sink: str, cluster: Cluster | str) -> str:
        """Return the place of a user's password: the sink if one is given, else that of the cluster's settings.

        The result is normalized (a storage's `word`), so that places can be compared. It is empty if the password must
        be typed.
        """
        if PLACEHOLDER in sink:
            resolved_cluster = self.account.find_in_any_region(cluster) if isinstance(cluster, str) else cluster
            sink = sink.replace(PLACEHOLDER, placeholder_value(resolved_cluster.cluster_id, resolved_cluster.name))
        if sink:
            return self.storage(sink, user).word
        return self.place_of(self.connection.context_of(cluster).password_source(user), user)

    def admin_place(self, admin: str, sink: str, cluster: Cluster) -> str:
        """Return the place of a new cluster's admin as `place` does, or `TYPED` if `prompt` is named as the place."""
        source = self.connection.context_of(cluster).password_source(admin)
        if sink == TYPED or (not sink and source == Source(SourceKind.PROMPT)):
            return TYPED
        return self.place(admin, sink, cluster)

    @property
    def home(self) -> SecretLocation:
        """Return the region and account in which the context looks up the name of a secret or a parameter."""
        return SecretLocation(self.context.region, self.context.account_id)

    def place_of(self, source: Source | None, user: str) -> str:
        """Return the place for a source: empty for a prompt, and `FROM_CONTEXT` if it cannot be written to."""
        if source is None or source.kind is SourceKind.PROMPT:
            return ""
        if source.kind in (SourceKind.FD, SourceKind.COMMAND):
            return FROM_CONTEXT
        if source.kind is SourceKind.KEYRING and "/" in source.where[0]:  # keyring:SERVICE/USER cannot name it
            return FROM_CONTEXT
        return self.storage(f"{source.kind}:{'/'.join(source.where)}", user).word

    def storage(self, place: str, user: str) -> PasswordStorage:
        """Return the storage of a place.

        Raises:
            UsageError: no password can be saved there.
        """
        if PLACEHOLDER in place:
            why = f"{PLACEHOLDER} is replaced only where the cluster is known"
            raise UsageError(place, why, "write the cluster's name in its place")
        source = aws_source(place)
        if source:
            return AwsPassword(self.aws, source, user)
        return password_storage(place)

    def describe_place(self, place: str, user: str) -> str:
        """Return a description of a place for plans and messages."""
        if place == FROM_CONTEXT:
            return "the source set in the context"
        return self.storage(place, user).says

    def has(self, place: str, user: str, cluster: Cluster | str | None) -> bool:
        """Return whether the place holds a password to set. False means that a new one can be saved there.

        Raises UsageError if it holds one that must not be set, and Denied if it is empty and belongs to another
        account.
        """
        if place == FROM_CONTEXT:
            check_settable(self.read_saved(place, user, cluster), self.describe_place(place, user))
            return True
        storage = self.storage(place, user)
        password = storage.read()
        if password is None:
            # This raises if hsmctl may not write there.
            storage.check_free()
            return False
        check_settable(password, self.describe_place(place, user))
        return True

    def read_saved(self, place: str, user: str, cluster: Cluster | str | None) -> Secret:
        """Return the password in a place; raise Conflict if the place is empty."""
        if place == TYPED:
            return self.connection.logins.unsaved_password(user, cluster or "")
        if place == FROM_CONTEXT:
            context = self.connection.context_of(cluster)
            main_user_source = context.password if user == context.user.lower() else None
            source = context.password_source(user) or main_user_source or Source(SourceKind.PROMPT)
            return self.connection.logins.secret(source, Prompt(PromptKind.PASSWORD, user), cluster)
        storage = self.storage(place, user)
        password = self._read_for_login(storage, user, cluster)
        if password is None:
            raise Conflict(storage.says, "the saved password is missing", "find out who moved or deleted it")
        return password

    def obtain_password(
        self, place: str, user: str, cluster: Cluster | str | None, *, pending: bool = False
    ) -> Wait[Secret]:
        """Return the password to set: the one in the place, or else a new one, which is saved there first.

        Raises UsageError if CloudHSM does not accept the password, or the two typed ones differ.

        Args:
            place: Where the password is stored; with "" or `TYPED`, it is typed instead.
            pending: Whether to use the store beside the place that holds the user's next password during a rotation.
        """
        if is_typed(place):
            return self.prompt_for_new(user, cluster)
        if place == FROM_CONTEXT:
            password = self.read_saved(place, user, cluster)
        else:
            storage = self.storage(place, user)
            if pending:
                storage = storage.pending()
            password = self._read_for_login(storage, user, cluster) or (yield from self.save(storage, new_password()))
        check_settable(password, self.describe_place(place, user))
        return password

    def prompt_for_new(self, user: str, cluster: Cluster | str | None) -> Secret:
        """Prompt twice for a new password, and return it.

        Raises UsageError if CloudHSM does not accept it, or the two entries differ.
        """
        prompt = Prompt(PromptKind.NEW_PASSWORD, user)
        password = self.connection.logins.secret_for_change(prompt, cluster)
        check_password(password.reveal())
        if is_placeholder(password.reveal()):
            why = "it is a placeholder, which hsmctl does not set as a password"
            raise UsageError(f"the new password of {user}", why, "choose a strong password")
        self.connection.logins.confirm(password, prompt, cluster)
        return password

    def new_secrets(self, place: str, user: str, cluster: Cluster | str | None) -> Iterator[StepSecret]:
        """Yield the secret that `obtain_password` would prompt for, so that it can be asked for in advance."""
        if is_typed(place):
            yield StepSecret(read=partial(self.prompt_for_new, user, cluster), is_new=True)

    def save(self, storage: PasswordStorage, password: Secret) -> Wait[Secret]:
        """Save a password and read it back.

        Raises:
            Conflict: the storage holds another one.
            Partial: it was saved, but may not be read.
        """
        yield f"writing {storage.says}"
        self._make_cluster_folder(storage.word)
        storage.put(password)
        with after_change(f"{storage.says} was written"):
            stored_password = yield from self.wait_until_visible(storage, storage.read)
        if stored_password != password:
            raise Conflict(
                storage.says,
                "someone else has saved a different password there",
                "find out who saved it before you continue",
            )
        return password

    def wait_until_visible(self, storage: PasswordStorage, read: Callable[[], Secret | None]) -> Wait[Secret]:
        """Wait until `read` finds a password that was just stored.

        Raises:
            Unreachable: the storage does not show it in time.
        """
        password = yield from poll_until(
            read,
            lambda password: password is not None,
            lambda _: f"the password is not yet visible in {storage.says}",
            clock=self.clock,
            every=min(1.0, self.connection.poll_interval),
            limit=_VISIBLE_WITHIN,
        )
        return cast(Secret, password)

    def operations_that_set(self, place: str) -> list[Operation]:
        """Return the operations in the journal that have changed something with the password in a place."""
        operations = self.connection.operations.all()
        lab_secrets = (self.connection.settings.lab_home / "secrets").resolve()
        if any(Path(file).parent == lab_secrets for file in place_uses(place).files):
            # The journal outlasts `lab reset`. The next lab has another account, and new passwords under the old names.
            account = self.account.caller().account
            operations = tuple(operation for operation in operations if operation.plan.account == account)
        return [operation for operation in operations if _has_set(operation, place, self.home)]

    def _read_for_login(self, storage: PasswordStorage, user: str, cluster: Cluster | str | None) -> Secret | None:
        """Read a password. If the settings name its file through a link, a team knows its refusal by that name."""
        password = storage.read()
        if password is not None and isinstance(storage, PasswordFile):
            source = self.connection.context_of(cluster).password_source(user)
            if source and source.file and password_storage(f"file:{source.file}").word == storage.word:
                password.source = source
        return password

    def _make_cluster_folder(self, place: str) -> None:
        """Create the folder of one cluster's password files, if it is missing.

        The folder that holds those of all clusters is not created, because it may be on a medium that is not mounted.
        """
        for file in place_uses(place).files:
            folder = Path(file).parent
            for root in cluster_folder_roots(self.context):
                with file_errors(folder, "created"):
                    if root.is_dir() and root.resolve() in folder.parents and not folder.exists():
                        private_folder(folder)


def _has_set(operation: Operation, place: str, home: SecretLocation) -> bool:
    """Return whether a completed step of the operation, other than a wait, has this place as its sink."""
    changes = (record for record in operation.steps if record.step.effect is not Effect.WAIT)
    sinks = (StepUser.of(record.step.inputs).sink for record in changes if record.state is StepState.DONE)
    return any(is_same_place(sink, home, place, home) for sink in sinks if sink)


def check_settable(password: Secret, where: str) -> None:
    """Refuse a stored password that must not be set for a user.

    Raises UsageError if it is a stand-in such as `changeme` (`is_placeholder`), or CloudHSM does not accept it.

    Args:
        where: The description of its place, for the error.
    """
    fix = "store a strong password there, or name an empty place so that hsmctl generates one"
    if is_placeholder(password.reveal()):
        raise UsageError(where, "it holds a placeholder, which hsmctl does not set as a password", fix)
    try:
        check_password(password.reveal())
    except UsageError as error:
        raise UsageError(where, error.why, fix) from error


def new_password() -> Secret:
    """Return a random password of letters and digits."""
    alphabet = string.ascii_letters + string.digits
    password = Secret("".join(secrets.choice(alphabet) for _ in range(PASSWORD_LENGTH)))
    password.is_generated = True
    return password


def place_uses(*places: str) -> Uses:
    """Return the files and keyring entries among these places."""
    parts = [place.partition(":") for place in places]
    return Uses(
        files=tuple(location for kind, _, location in parts if kind == "file"),
        keyring=tuple(location for kind, _, location in parts if kind == "keyring"),
    )
