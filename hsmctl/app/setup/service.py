"""Runs the guided setup behind `config setup` and the first start of the terminal UI.

`Setup.run` goes through three parts: the account and its clusters (`account.py`), the client hosts (`hosts.py`), and
the crypto users' passwords (`users.py`). It ends with a sync check of each cluster. It only reads from AWS and from
hosts; the answers are saved as a context in the configuration file.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from hsmctl.app.setup.account import AccountSetup
from hsmctl.app.setup.dialog import Answers, Dialog
from hsmctl.app.setup.draft import Draft, Omission, SetupInterview, title
from hsmctl.app.setup.hosts import HostSetup
from hsmctl.app.setup.users import UserSetup
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode, HsmctlError, Interrupted
from hsmctl.base.marks import Mark
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Flags, Settings
from hsmctl.base.settings.hints import config_set
from hsmctl.connection import Connection
from hsmctl.host.io.cli_answers import bug_report_advice
from hsmctl.host.io.cli_transcript import CliTranscript
from hsmctl.host.io.cli_trial import cli_trial
from hsmctl.sync.checking.checks import KnownTarget, SyncChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.checking.request import Requirements, SyncRequest
from hsmctl.sync.rules.checking.result import EvidenceResult
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.verdict import SyncVerdict

_WORST_FIRST = (ExitCode.NO, ExitCode.PARTIAL, ExitCode.UNKNOWN)


@dataclass(frozen=True, slots=True, kw_only=True)
class FirstCheck:
    """The result of the sync check with which the setup of one cluster ends."""

    cluster_id: str
    name: str
    verdict: SyncVerdict
    says: str
    """The result as a sentence."""
    all_keys: bool
    """Whether every key of the cluster was listed."""
    next_step: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SetupResult:
    """The context that the setup has saved, and the results of its first checks."""

    path: str
    context: str
    read_only: bool
    checks: tuple[FirstCheck, ...]
    omissions: tuple[Omission, ...]
    """What stays unchecked, because a question was skipped or something could not be read."""
    has_failed: bool
    """Whether an answer that was given as an option did not work, or the clusters could not be listed."""

    @property
    def exit_code(self) -> ExitCode:
        """The worst exit code of the checks; `has_failed` counts as a check with the code PARTIAL."""
        codes = {check.verdict.exit_code for check in self.checks}
        if self.has_failed:
            codes.add(ExitCode.PARTIAL)
        return next((code for code in _WORST_FIRST if code in codes), ExitCode.OK)

    def outcome(self) -> Iterator[tuple[Mark, str, str]]:
        """Yield the closing lines of the setup, each as a mark, a text and a next step."""
        saved = f"The context {self.context} is saved in {self.path}"
        if self.read_only:
            saved += ". It refuses changes until you run: " + config_set({"read_only": "false"})
        yield Mark.REPORTED, saved, ""
        for check in self.checks:
            cluster = f"{check.name or check.cluster_id}: " if len(self.checks) > 1 else ""
            yield check.verdict.mark, cluster + check.says, check.next_step or ""


class Setup:
    """One run of the setup. Each answer is saved at once, so it can be interrupted and run again."""

    def __init__(
        self, dialog: Dialog, answers: Answers, connect: Callable[[Settings], Connection], environ: Mapping[str, str]
    ) -> None:
        self._conversation = SetupInterview(dialog, answers)
        self._connect = connect
        self._environ = environ

    def run(self, flags: Flags, on_saved: Callable[[Connection], object]) -> SetupResult:
        """Set up the context that the options choose, and check its clusters.

        The setup ends after the account if that part has recorded an omission, which means that it found no cluster or
        could not list them. During the other parts, `cli_trial` passes the exchanges with cloudhsm-cli to a transcript,
        so that an unexpected format can be reported.

        Raises Interrupted if the operator has ended the setup.

        Raises HsmctlError if no sign-in has worked, or the file cannot be written.

        Args:
            on_saved: Is called with the context's connection as soon as the context is in the file.
        """
        conversation = self._conversation
        connection = AccountSetup(conversation, self._connect, flags, self._environ).run()
        on_saved(connection)
        draft = Draft(connection, self._environ)
        checks = []
        if not conversation.omissions and (clusters := self._usable_clusters(connection)):
            transcript = CliTranscript()
            with cli_trial(listener=transcript):
                checks = self._set_up(draft, clusters)
            self._offer_report(transcript, checks)
        return SetupResult(
            path=str(draft.path),
            context=draft.name,
            read_only=draft.context.read_only,
            checks=tuple(checks),
            omissions=tuple(conversation.omissions),
            has_failed=conversation.has_failed,
        )

    def _offer_report(self, transcript: CliTranscript, checks: Sequence[FirstCheck]) -> None:
        """Suggest a bug report if a check is incomplete and cloudhsm-cli has answered in an unexpected format."""
        format_differences = transcript.surprises()
        unfinished = [check for check in checks if not check.all_keys or check.next_step]
        if format_differences and unfinished:
            says = f"cloudhsm-cli does not answer as hsmctl expects: {format_differences[0]}"
            self._conversation.omit(says, bug_report_advice(unfinished[0].cluster_id))

    def _usable_clusters(self, connection: Connection) -> list[Cluster]:
        """Return the selected clusters that can be checked, and report the others as omitted."""
        # Cache AWS's responses during the questions; `_set_up` drops the cache before the checks.
        connection.account.keep_answers()
        selected_names = self._conversation.answers.clusters
        clusters = []
        for cluster in connection.account.clusters():
            if selected_names and cluster.cluster_id not in selected_names and cluster.name not in selected_names:
                continue
            if cluster.active_hsms and cluster.state in (ClusterState.ACTIVE, ClusterState.DEGRADED):
                clusters.append(cluster)
            else:
                why = f"it is {cluster.state}" if cluster.active_hsms else "it has no ACTIVE HSM"
                fix = Command("status", cluster=cluster.cluster_id)
                self._conversation.omit(f"{title(cluster)} is not checked: {why}", fix)
        return clusters

    def _set_up(self, draft: Draft, clusters: Sequence[Cluster]) -> list[FirstCheck]:
        """Set up the hosts and the crypto users of the clusters, then check each cluster.

        Users are set up only for clusters with a connected host; that yields the users as whom the check may log in. A
        failure there is an omission, and the cluster is still checked. A password source from the options that no
        cluster has used makes the setup count as failed.
        """
        conversation = self._conversation
        hosts = HostSetup(conversation, draft, clusters)
        hosts.run()
        unused_password_sources = set(conversation.answers.password_sources)
        allowed_users: dict[str, list[str]] = {}
        untried_users: dict[str, list[str]] = {}
        for cluster in filter(hosts.connected_host, clusters):
            users = UserSetup(conversation, draft, cluster, is_new=hosts.is_new(cluster))
            try:
                allowed_users[cluster.cluster_id] = users.run(hosts.connected_host(cluster))
            except Interrupted:
                raise
            except HsmctlError as error:
                conversation.omit(f"The users of {title(cluster)} could not be set up: {error}", error.hint)
            untried_users[cluster.cluster_id] = users.untried_users
            unused_password_sources -= users.used_answers
        for user in sorted(unused_password_sources):
            conversation.dialog.tell(Mark.BAD, f"The password source of {user} was not saved: no such user was found")
            conversation.has_failed = True
        draft.connection.account.forget_answers()
        return [
            self._run_first_check(
                draft, cluster, allowed_users.get(cluster.cluster_id), untried_users.get(cluster.cluster_id, ())
            )
            for cluster in clusters
        ]

    def _run_first_check(
        self, draft: Draft, cluster: Cluster, users: Sequence[str] | None, untried_users: Sequence[str]
    ) -> FirstCheck:
        """Run the sync check of a cluster. Like `sync check`, it is incomplete if a crypto user has no password.

        Args:
            users: The only crypto users that it may log in as; None to use only AWS's key counts.
            untried_users: Those with a password that it may not try. Their keys are only counted.
        """
        self._conversation.dialog.tell(Mark.PENDING, f"Checking {title(cluster)}")
        connection = draft.connection
        draft.drop()
        level = EvidenceLevel.CONTROL
        if users is not None:
            level = EvidenceLevel.LOGIN
            _limit_to_users(connection, cluster, users, untried_users)
            with asking(Asking.CHECK):
                connection.use(KeyListings).ask_passwords(cluster.cluster_id)
        check = FirstCheck(
            cluster_id=cluster.cluster_id,
            name=cluster.name,
            verdict=SyncVerdict.UNKNOWN,
            says="",
            all_keys=False,
            next_step=Command("sync check", cluster=cluster.cluster_id),
        )
        request = SyncRequest(via=level, requirements=Requirements(every_owner=True), in_background=True)
        try:
            result = connection.use(SyncChecks).check(KnownTarget(connection, cluster), request)
        except Interrupted:
            raise
        except HsmctlError as error:
            return replace(check, says=str(error))
        finally:
            draft.drop()
        assert isinstance(result, EvidenceResult)  # noqa: S101 - a level was asked for
        report = result.report
        scope = report.evidence.key_scope
        return replace(
            check,
            verdict=report.verdict,
            says=f"{report.headline}. {report.not_checked}".rstrip(),
            all_keys=scope is not None and scope.complete,
            next_step=check.next_step if report.problems else None,
        )


def _limit_to_users(connection: Connection, cluster: Cluster, users: Sequence[str], counted: Sequence[str]) -> None:
    """Change the settings, without saving them, so that only `users` have passwords, and `counted` need none."""
    sources = {
        user: connection.logins.find(cluster.cluster_id, user).source or Source(SourceKind.PROMPT) for user in users
    }
    first_user, *other_users = users or ("",)
    saved = connection.context_of(cluster)
    context = replace(
        saved,
        user=first_user,
        password=sources.get(first_user),
        count_only_users=(*saved.count_only_users, *counted),
        passwords=sources,
        crypto_users=tuple(other_users),
        tokens=(),
    )
    connection.use_settings(replace(connection.settings, context=context))
