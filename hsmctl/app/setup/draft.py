"""The state that all parts of the guided setup (`config setup`) share.

`SetupInterview` asks the questions, and collects what was skipped or has failed. `Draft` holds the context that is
being set up. An answer is first tried out without saving it, and is written to the configuration file as soon as it has
worked, so an interrupted setup loses nothing.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from hsmctl.app.setup.dialog import Answers, Dialog, SetupQuestion
from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import section_if_needed
from hsmctl.aws.secrets import PasswordDenial, reading_policy_hint
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context, Flags
from hsmctl.base.settings.editor import ConfigFile, edit_config
from hsmctl.base.settings.hints import ClusterSection
from hsmctl.base.settings.loader import config_path, config_text, settings_for
from hsmctl.connection import Connection


@dataclass(frozen=True, slots=True, kw_only=True)
class Omission:
    """Something that the setup has skipped: a sentence that says what, and the next step if there is one."""

    says: str
    fix: str | None


@dataclass
class SetupInterview:
    """Asks the questions of one run of the setup, and records omissions and failures."""

    dialog: Dialog
    """Shows messages and asks questions. Its `can_ask` is false if nobody is there to answer."""
    answers: Answers
    """The answers that command-line options give in advance."""
    omissions: list[Omission] = field(default_factory=list)
    has_failed: bool = False
    """Whether an answer has failed and nobody could give another."""
    denied_places: set[str] = field(default_factory=set)
    """The AWS secrets and parameters with passwords that IAM has denied so far. Each suggested IAM policy covers all of
    them, so that the operator needs only the last one."""

    def ask(self, question: SetupQuestion) -> str:
        """Return the answer; empty if it is skipped."""
        if not self.dialog.can_ask:
            return ""
        return question.answer(self.dialog.ask(question))

    def ask_until_accepted(
        self, question: SetupQuestion, accept: Callable[[str], object], first_answer: str = ""
    ) -> bool:
        """Ask until an answer is accepted; return False if the question is skipped.

        Args:
            accept: Uses the answer, and raises `HsmctlError` to refuse it.
            first_answer: An answer from an option, which is tried before anything is asked.
        """
        answer = first_answer or self.ask(question)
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
        """Show why an answer did not work. That fails the setup only if nobody can be asked for another answer."""
        fix = error.hint
        if isinstance(error, PasswordDenial):
            self.denied_places.add(error.place)
            fix = reading_policy_hint(sorted(self.denied_places))
        self.dialog.tell(Mark.BAD, str(error), fix)
        self.has_failed = self.has_failed or not self.dialog.can_ask

    def omit(self, says: str, fix: str = "") -> None:
        """Show and record something that stays unchecked."""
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
        """Return the section for a cluster's own settings: its table within the context, keyed by cluster id or name.

        Return None if it is the context's only cluster and has no section, so that its settings go into the context
        itself. If two clusters share a section because they have the same name, the result is a new section by id. It
        starts as a copy of the shared section, whose name is in its field `like`.
        """
        return section_if_needed(self.context, cluster, self.connection.account)

    def try_out(self, settings: Mapping[str, str], section: ClusterSection | None = None) -> None:
        """Use these settings on top of the saved ones, until the next call or `drop`.

        Args:
            settings: The values by their dotted keys, as `config set` takes them.
            section: The cluster's section that gets them; None for the context itself.
        """
        file = ConfigFile(self.path, config_text(self.path))
        self._set(file, settings, section)
        self._apply_to_connection(file)

    def drop(self) -> None:
        """Discard the settings that were tried out, and return to the saved ones."""
        self.connection.use_settings(self._saved)

    def save(self, settings: Mapping[str, str], section: ClusterSection | None = None) -> None:
        """Write settings of the context, or of one of its clusters."""
        with edit_config(self.path, self._environ) as file:
            self._set(file, settings, section)
        self._apply_to_connection(file)
        self._saved = self.connection.settings

    def _set(self, file: ConfigFile, settings: Mapping[str, str], section: ClusterSection | None) -> None:
        if section is None:
            file.set(self.name, settings)
        else:
            file.set(self.name, section.settings(settings), like=section.like)

    def _apply_to_connection(self, file: ConfigFile) -> None:
        self.connection.use_settings(settings_for(file.contexts()[self.name], Flags(), self._environ))


def title(cluster: Cluster) -> str:
    """Return the cluster's Name tag, or else its id."""
    return cluster.name or cluster.cluster_id
