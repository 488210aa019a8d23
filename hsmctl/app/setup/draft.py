"""The context that is being set up: each answer is tried out, and saved as soon as it has passed."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from hsmctl.app.setup.dialog import Answers, Dialog, Question
from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import section_if_needed
from hsmctl.aws.secrets import PasswordDenial, reading_policy_hint
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context, Flags
from hsmctl.base.settings.editor import ConfigFile, editing
from hsmctl.base.settings.hints import ClusterSection
from hsmctl.base.settings.loader import config_path, config_text, settings_for
from hsmctl.connection import Connection


@dataclass(frozen=True, slots=True, kw_only=True)
class Omission:
    """Something that stays unchecked."""

    says: str
    fix: str | None


@dataclass
class Conversation:
    """The questions of one run."""

    dialog: Dialog
    answers: Answers
    omissions: list[Omission] = field(default_factory=list)
    has_failed: bool = False
    """Whether an answer has failed and nobody could give another."""
    denied_places: set[str] = field(default_factory=set)
    """The passwords that IAM has refused so far, so that the last advice covers them all."""

    def ask(self, question: Question) -> str:
        """Return the answer; empty if it is skipped."""
        if not self.dialog.can_ask:
            return ""
        return question.answer(self.dialog.ask(question))

    def insist(self, question: Question, accept: Callable[[str], object], given: str = "") -> bool:
        """Ask, unless the answer is given, and again while `accept` refuses it. Returns False if it is skipped."""
        answer = given or self.ask(question)
        while answer:
            try:
                accept(answer)
            except Interrupted:
                raise
            except HsmctlError as error:
                self.fail(error)
                answer = self.ask(replace(question, default=""))
            else:
                return True
        return False

    def fail(self, error: HsmctlError) -> None:
        """Show why an answer did not work."""
        fix = error.hint
        if isinstance(error, PasswordDenial):
            self.denied_places.add(error.place)
            fix = reading_policy_hint(sorted(self.denied_places))
        self.dialog.tell(Mark.BAD, str(error), fix)
        self.has_failed = self.has_failed or not self.dialog.can_ask

    def omit(self, says: str, fix: str = "") -> None:
        """Show what stays unchecked."""
        self.dialog.tell(Mark.UNPROVEN, says, fix)
        self.omissions.append(Omission(says=says, fix=fix or None))


class Draft:
    """A saved context, and a connection that follows its changes."""

    def __init__(self, connection: Connection, environ: Mapping[str, str]) -> None:
        self.connection = connection
        self.name = connection.context.name
        self.path = config_path(environ)
        self._environ = environ
        self._saved = connection.settings

    @property
    def context(self) -> Context:
        """Return the context as it is saved."""
        return self._saved.context

    def section(self, cluster: Cluster) -> ClusterSection | None:
        """Return where a cluster's own settings go; None if it is the context's only one and has no section."""
        return section_if_needed(self.context, cluster, self.connection.account)

    def try_out(self, settings: Mapping[str, str], section: ClusterSection | None = None) -> None:
        """Use these settings on top of the saved ones, until the next call or `drop`."""
        file = ConfigFile(self.path, config_text(self.path))
        self._set(file, settings, section)
        self._use(file)

    def drop(self) -> None:
        """Go on with what is saved."""
        self.connection.use_settings(self._saved)

    def save(self, settings: Mapping[str, str], section: ClusterSection | None = None) -> None:
        """Write settings of the context, or of one of its clusters."""
        with editing(self.path, self._environ) as file:
            self._set(file, settings, section)
        self._use(file)
        self._saved = self.connection.settings

    def _set(self, file: ConfigFile, settings: Mapping[str, str], section: ClusterSection | None) -> None:
        if section is None:
            file.set(self.name, settings)
        else:
            file.set(self.name, section.settings(settings), like=section.like)

    def _use(self, file: ConfigFile) -> None:
        self.connection.use_settings(settings_for(file.contexts()[self.name], Flags(), self._environ))


def title(cluster: Cluster) -> str:
    """Return what the operator calls a cluster."""
    return cluster.name or cluster.cluster_id
