"""Tests hsmctl's assumptions about cloudhsm-cli on one client host, for `hsmctl doctor`.

`report.py` puts the transcripts of the answers into a bug report, and `library.py` reuses the key listing.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial

from hsmctl.app.assumptions.result import Tested, holds, not_tested, wrong
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import DeviceError, HsmctlError, Interrupted, PinRefused, Unreachable, UsageError
from hsmctl.base.findings import FindingLevel
from hsmctl.base.secret import is_stored
from hsmctl.base.settings.entries import CliMode
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.base.time_limit import end_of_limit
from hsmctl.connection import Connection
from hsmctl.host.io.cli_answers import BUG_REPORT, CliExchange, UnknownFormat
from hsmctl.host.io.cli_console import CliConsole
from hsmctl.host.io.cli_transcript import CliTranscript
from hsmctl.host.io.cli_trial import cli_trial
from hsmctl.host.rules.answer_shapes import Shape
from hsmctl.host.rules.client_check import Component, judge_release
from hsmctl.host.rules.reported import connected_hsms
from hsmctl.host.rules.user import ADMIN_NAME, KMS_USER, Role
from hsmctl.integration.rules.oracle import MASTER_KEY
from hsmctl.key.admin_login.admins import Admins
from hsmctl.password.places import PasswordPlaces
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.token.rules.hsm_types import CURRENT_TYPE, type_named
from hsmctl.token.rules.key import ObjectClass

ONLY_SINGLE_COMMAND_REFUSED = "a single command was refused a password that the interactive mode accepts"
_USER_LIST = "user list"
_KEY_LIST = "key list"
_WITHOUT_LOGIN = (
    "cluster hsm-info",
    _USER_LIST,
    "quorum token-sign list-quorum-values",
    "quorum token-sign list",
    "cluster mtls list-trust-anchors",
)
_OTHER_PAGES = "key list does not continue on a second page as documented"
_TOKEN_PAUSE_SECONDS = 2.0
_CLIENT_CHECK = Command("client check", cluster=SAME_CLUSTER)
_VIA_LOGIN = "use sync check --via login instead of --via each-hsm"
_NO_CLI = not_tested("cloudhsm-cli did not answer; see cli-interactive")
_NO_KEYS = not_tested("no keys were listed; see cli-keys")


class CliAssumptions:
    """The tests of cloudhsm-cli on one client host. They must run in order, because they share results."""

    def __init__(self, connection: Connection, cluster: Cluster) -> None:
        self._connection = connection
        self._cluster = cluster
        self._cluster_id = cluster.cluster_id
        self._host = ""
        self._configured_mode = CliMode.AUTO
        """The host's `cli_mode`."""
        self._mode: CliMode | None = None
        """The mode that hsmctl would use on the host; None until cloudhsm-cli has answered."""
        self.transcripts = {CliMode.INTERACTIVE: CliTranscript(), CliMode.SINGLE: CliTranscript()}
        self.configuration = Shape()
        """The paths and types of the JSON members in the configuration file of cloudhsm-cli."""
        self.components: Sequence[Component] = ()
        """The installed parts of the Client SDK."""
        self.listing: ClusterKeyListing | None = None
        """Set if keys were listed, and no page was missed."""
        self.has_login_failed = False
        """Whether the password of the context's user may have been refused."""
        self._hsms_listed_alone: int | None = None
        """How many HSMs cloudhsm-cli has listed while it could reach only one."""

    def tests(self) -> Mapping[str, Callable[[], Tested]]:
        """Return each test by the name of its assumption."""
        tests = {
            "cli-interactive": self._test_interactive_mode,
            "cli-version": self._test_version,
            "cli-answers": self._test_answers,
            "cli-keys": self._test_keys,
            "admin-keys": self._test_admin_keys,
            "each-hsm": self._test_each_hsm,
            "hsm-info": self._test_hsm_info,
            "cli-config": self._test_named_configuration,
            "retry-mode": self._test_retry_mode,
            "quorum-tokens": self._test_quorum_tokens,
            "oracle-label": self._test_oracle_label,
            "cli-single": self._test_single_commands,
        }
        if not self._connection.host_names(self._cluster):
            return dict.fromkeys(tests, partial(not_tested, "the context has no client host", ADD_CLIENT))
        return tests

    @contextmanager
    def _open_console(self, mode: CliMode) -> Iterator[CliConsole]:
        """Open a console in one mode, and record its commands in that mode's transcript.

        Consoles that services open in the meantime use the same mode and transcript.
        """
        with (
            cli_trial(mode, self.transcripts[mode]),
            self._connection.console.open(self._cluster_id, self._host) as console,
        ):
            yield console

    def _test_interactive_mode(self) -> Tested:
        """Choose the client host, and test whether the interactive mode starts there.

        The mode is detected again, as it is when a host is used for the first time: in the mode AUTO, the console tries
        the interactive mode and falls back to single commands. `console.mode` then names the mode that has worked, and
        stays AUTO if neither has.
        """
        host = self._connection.console.serving_host(self._cluster_id)
        modes_by_host = {entry.name: entry.cli_mode for entry in self._connection.context.clients}
        self._configured_mode = modes_by_host.get(host, CliMode.AUTO)
        self._host = host

        def listen(exchange: CliExchange) -> None:
            self.transcripts[exchange.mode](exchange)

        with cli_trial(CliMode.AUTO, listen), self._connection.console.open(self._cluster_id, host) as console:
            try:
                console.hsms()
            except HsmctlError as error:
                if not self.transcripts[CliMode.SINGLE].surprises() and console.mode is CliMode.AUTO:
                    raise
                if console.mode is CliMode.AUTO:  # other commands may still answer
                    self._mode = CliMode.SINGLE
                    return wrong("cluster hsm-info gives no readable answer in either mode", str(error))
            working_mode = console.mode
        self._mode = CliMode.SINGLE if self._configured_mode is CliMode.SINGLE else working_mode
        if working_mode is CliMode.INTERACTIVE:
            return holds("the interactive mode comes up")
        says = "the interactive mode does not come up, so approvals and MFA must be typed by hand"
        if self._configured_mode is CliMode.SINGLE:
            return Tested(FindingLevel.WARN, says, BUG_REPORT)
        return wrong(says)

    def _test_single_commands(self) -> Tested:
        """Test the mode with one command in each process, which scripts use.

        A password is sent only if it has just worked, and if the host's `cli_mode` allows it. No further login is
        needed if `_test_keys` has already logged in with single commands.
        """
        if self._mode is None:
            return _NO_CLI
        transcript = self.transcripts[CliMode.SINGLE]
        users = self.listing.listed_by if self.listing else ()
        has_logged_in = bool(users) and self._mode is CliMode.SINGLE
        try:
            with self._open_console(CliMode.SINGLE) as console:
                with suppress(UnknownFormat):  # the transcript has it
                    console.hsms()
                if users and not has_logged_in and self._configured_mode is CliMode.AUTO:
                    with console.login(self._connection.logins.get(self._cluster_id, users[0]), Role.CRYPTO_USER):
                        has_logged_in = True
        except PinRefused as error:
            fix = BUG_REPORT + "; then allow the password again: " + Command("login reset", cluster=None)
            return Tested(FindingLevel.BAD, ONLY_SINGLE_COMMAND_REFUSED, fix, str(error))
        except HsmctlError as error:
            if not any(record.is_refused for record in transcript.records.values()):
                raise
            return wrong("a single command was refused", str(error))
        if any(record.is_refused for record in transcript.records.values()):
            return wrong("a single command did not answer with the documented JSON")
        if has_logged_in:
            return holds("single commands answer, and take the PIN from their environment")
        return not_tested("single commands answer, but none was tried with a login")

    def _test_version(self) -> Tested:
        """Test that the installed release of cloudhsm-cli suits hsmctl and the HSM type."""
        if not self._host:
            return _NO_CLI
        self.components = self._connection.clients.inspect(self._host).components
        versions = " ".join(component.version for component in self.components if component.name == "cli")
        version = re.search(r"\d{1,2}\.\d{1,3}\.\d{1,3}", versions)
        if version is None:
            return not_tested("the version of cloudhsm-cli could not be read", _CLIENT_CHECK)
        is_current = type_named(self._cluster.hsm_type).is_current_generation
        level, says = judge_release(version[0], CURRENT_TYPE.name if is_current else "")
        return Tested(level, f"cloudhsm-cli {says}", "" if level is FindingLevel.OK else "update the Client SDK")

    def _test_answers(self) -> Tested:
        """Test that the commands which need no login give readable answers.

        All of them run, even after one has failed, so that one report shows every difference.
        """
        if self._mode is None:
            return _NO_CLI
        serials: set[str] = set()
        errors = []
        with self._open_console(self._mode) as console:
            reads: list[Callable[[], object]] = [
                lambda: serials.update(hsm.serial for hsm in console.hsms()),
                console.users,
                console.quorum,
            ]
            if type_named(self._cluster.hsm_type).is_current_generation:
                reads.append(console.anchors)
            for read in reads:
                try:
                    read()
                except Interrupted:
                    raise
                except HsmctlError as error:
                    errors.append(error)
        if surprises := self.transcripts[self._mode].surprises(_WITHOUT_LOGIN):
            return wrong("; ".join(surprises))
        if errors:
            raise errors[0]
        active_hsms = len(self._cluster.active_hsms)
        if len(serials) != active_hsms:
            says = f"the answers are readable, but cluster hsm-info lists {connected_hsms(len(serials), active_hsms)}"
            return Tested(FindingLevel.WARN, says, _CLIENT_CHECK)
        return holds("the lists of HSMs, users and policies are readable and complete")

    def _test_keys(self) -> Tested:
        """Test that `key list` is readable and complete, and keep the listing for later tests.

        Each crypto user sees only its own and shared keys, so the listing logs in as several users, named in
        `listed_by`. `missed_keys` counts the keys that cloudhsm-cli announced but did not return.
        Users that were not logged in as (`scope.complete` is false) are only mentioned.
        """
        if self._mode is None:
            return _NO_CLI
        transcript = self.transcripts[self._mode]
        # Assumed until the listing shows otherwise, so that an error on the way keeps later tests from logging in.
        self.has_login_failed = True
        if transcript.surprises([_USER_LIST]):
            return self._test_keys_without_user_list(self._mode)
        with cli_trial(self._mode, transcript):
            listing = self._connection.use(KeyListings).list(self._cluster, self._host)
        self.has_login_failed = self._connection.context_of(self._cluster).user.lower() in listing.errors
        if surprises := transcript.surprises([_KEY_LIST]):
            return wrong("; ".join(surprises))
        if any(isinstance(error, UsageError) and "starting-token" in error.why for error in listing.errors.values()):
            return wrong(_OTHER_PAGES)
        if not listing.listed_by:
            return self._explain_empty(listing)
        keys = listing.keys
        if not keys:
            return not_tested("no keys are visible to the crypto users")
        if not self._do_pages_continue(self._mode, listing.listed_by[0]):
            return wrong(_OTHER_PAGES)
        if listing.missed_keys:
            says = f"key list returned {len(keys):,} of {len(keys) + listing.missed_keys:,} keys"
            return Tested(FindingLevel.WARN, says, "try again; if no keys are being created or deleted: " + BUG_REPORT)
        self.listing = listing
        scope = listing.scope
        says = f"key list reports the coverage of {pluralize(len(keys), 'key')}"
        if not scope.complete:
            says += f"; the keys of {pluralize(len(scope.unlisted_users), 'crypto user')} were not listed"
        return Tested(FindingLevel.OK, says, scope.fix, detail=scope.line)

    def _do_pages_continue(self, mode: CliMode, user: str) -> bool:
        """Test the paging of `key list`, which a listing of a few keys does not need."""
        login = self._connection.logins.get(self._cluster_id, user)
        with (
            cli_trial(mode),  # the transcript expects the members of --verbose
            self._connection.console.open(self._cluster_id, self._host) as console,
            console.login(login, Role.CRYPTO_USER) as session,
        ):
            return session.do_pages_continue() or session.do_pages_continue()  # a new key can shift a page

    def _explain_empty(self, listing: ClusterKeyListing) -> Tested:
        """Return why no user has listed keys, or raise the error of the first user that tried.

        Without an error, nobody has tried. Either no login is needed, because the keys of every crypto user may be
        compared by count alone (`needs_no_login`), or no password is stored.
        """
        for error in listing.errors.values():
            raise error
        if listing.needs_no_login:
            return not_tested("the keys of every crypto user are only counted")
        fix = self._connection.use(PasswordPlaces).missing_login_hint(self._cluster_id)
        untested = not_tested("the context has no crypto user with a stored password", fix)
        return replace(untested, detail=f"the cluster has {list_names(listing.scope.unlisted_users) or 'none'}")

    def _test_keys_without_user_list(self, mode: CliMode) -> Tested:
        """List the keys of the context's own user, although `user list` cannot show whether that user is locked."""
        user = self._connection.context_of(self._cluster).user
        if user.lower() == KMS_USER or not self._connection.logins.find(self._cluster_id, user).is_stored:
            return not_tested("the users are unknown, and the context's crypto user has no stored password")
        login = self._connection.logins.get(self._cluster_id, user)
        transcript = self.transcripts[mode]
        try:
            with (
                self._open_console(mode) as console,
                console.login(login, Role.CRYPTO_USER, checks_user=False) as session,
            ):
                session.keys()
        except HsmctlError:
            if not transcript.surprises([_KEY_LIST]):
                raise
        self.has_login_failed = not transcript.has_answered(_KEY_LIST)
        if surprises := transcript.surprises([_KEY_LIST]):
            return wrong("; ".join(surprises))
        return holds("key list is readable; only one crypto user was tried")

    def _test_admin_keys(self) -> Tested:
        """Test whether an admin's `key list` has every user's keys. AWS does not say; nothing depends on it.

        The admin's count is compared with the crypto users' listing if that covers every key, and otherwise with
        CloudWatch's count.
        """
        listing = self.listing
        if self._mode is None or listing is None or all(key.object_class == ObjectClass.PUBLIC for key in listing.keys):
            return not_tested("no private or secret keys were listed; see cli-keys")
        if not is_stored(self._connection.context_of(self._cluster).password_source(ADMIN_NAME)):
            return not_tested("the password of the admin is not stored")
        admins = self._connection.use(Admins)
        access = admins.default_access(self._cluster_id, self._host)
        with cli_trial(self._mode, self.transcripts[self._mode]), admins.logged_in(access) as (_, session):
            visible_keys = session.count_keys()
        expected = listing.scope.listed_keys if listing.scope.complete else listing.count.keys
        if expected is None:
            return not_tested("the number of all keys is unknown; see metrics")
        if visible_keys < expected:
            says = f"an admin lists {visible_keys:,} of {pluralize(expected, 'key')}; hsmctl does not depend on it"
            return Tested(FindingLevel.WARN, says)
        return holds(f"an admin lists every key ({visible_keys:,})")

    def _test_each_hsm(self) -> Tested:
        """Test that cloudhsm-cli can be limited to one HSM, as `sync check --via each-hsm` needs."""
        if self._mode is None:
            return _NO_CLI
        hsms = [hsm for hsm in self._cluster.active_hsms if hsm.address or hsm.address6]
        if len(hsms) < 2:
            return not_tested("it needs two ACTIVE HSMs")
        with self._open_console(self._mode) as console:
            entry = console.configuration().entry_for(self._cluster_id)
            address = hsms[0].addresses_for(entry.addresses if entry else ())[0]
            deadline = end_of_limit(self._connection.clock)
            try:
                with console.isolated(()).open(hsms[0].hsm_id, address, deadline) as session:
                    listed_hsms = len(session.serials)
            except (DeviceError, Unreachable) as error:
                if self._connection.clock.monotonic() >= deadline:
                    raise
                return Tested(FindingLevel.WARN, "cloudhsm-cli fails with one reachable HSM", _VIA_LOGIN, str(error))
        self._hsms_listed_alone = listed_hsms
        if listed_hsms != 1:
            says = f"cloudhsm-cli lists {pluralize(listed_hsms, 'HSM')} although it reaches only one"
            return Tested(FindingLevel.WARN, says, _VIA_LOGIN)
        return holds("cloudhsm-cli starts with one reachable HSM and lists only that one")

    def _test_hsm_info(self) -> Tested:
        """Test that `cluster hsm-info` leaves out unreachable HSMs, by which hsmctl knows what a key list covers."""
        if not self._hsms_listed_alone:
            return not_tested("cloudhsm-cli was not started with one reachable HSM; see each-hsm")
        if self._hsms_listed_alone > 1:
            return wrong("cluster hsm-info lists HSMs that the client cannot reach")
        return holds("cluster hsm-info lists only the HSM that the client can reach")

    def _test_named_configuration(self) -> Tested:
        """Test that cloudhsm-cli reads the file that CLOUDHSM_CONFIG_FILENAME names."""
        if self._mode is None or not self.transcripts[self._mode].has_answered("cluster hsm-info"):
            return _NO_CLI
        with cli_trial(self._mode), self._connection.console.open(self._cluster_id, self._host) as console:
            is_read = console.reads_named_configuration()
        if is_read:
            return holds("cloudhsm-cli reads the file that CLOUDHSM_CONFIG_FILENAME names")
        return Tested(FindingLevel.WARN, "cloudhsm-cli ignores CLOUDHSM_CONFIG_FILENAME", BUG_REPORT)

    def _test_retry_mode(self) -> Tested:
        """Test that the configuration file has the retry mode where hsmctl reads it."""
        if not self._host:
            return _NO_CLI
        with self._connection.console.open(self._cluster_id, self._host) as console:
            self.configuration.add(json_document(console.configuration_text()))
            retry_mode = console.configuration().retry_mode
        if retry_mode:
            return holds("the configuration has the retry mode where hsmctl reads it")
        if any("retry" in name.lower() for path in self.configuration.types for name in path):
            return wrong("the configuration has a setting about retries that hsmctl does not read")
        return not_tested("the configuration has no retry mode")

    def _test_quorum_tokens(self) -> Tested:
        """Test that the listed lifetime of an open quorum token is the remaining time."""
        if self._mode is None:
            return _NO_CLI
        with self._open_console(self._mode) as console:
            seconds_before = _token_seconds(console)
            if not seconds_before:
                return not_tested("cloudhsm-cli lists no open quorum token without a login")
            self._connection.clock.sleep(_TOKEN_PAUSE_SECONDS)
            seconds_after = _token_seconds(console)
        if seconds_after == seconds_before:
            return wrong("the lifetime of an open quorum token does not run down")
        return holds("the lifetime of an open quorum token runs down")

    def _test_oracle_label(self) -> Tested:
        """Test that an Oracle TDE master key has the label by which hsmctl recognizes it."""
        if self.listing is None:
            return _NO_KEYS
        labels = [key.label for key in self.listing.keys if key.label.startswith("ORACLE.TDE")]
        if not labels:
            return not_tested("no listed key is Oracle's")
        if any(label.encode().startswith(MASTER_KEY) for label in labels):
            return holds("Oracle's master key has the expected label")
        return wrong("no key of Oracle has the expected label")


def _token_seconds(console: CliConsole) -> list[int]:
    """Return the lifetimes of the open quorum tokens."""
    _, tokens = console.quorum()
    return sorted(token.seconds for token in tokens or () if token.seconds)
