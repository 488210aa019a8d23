"""The password inputs of the windows that ask for all passwords that a plan needs before it starts.

Each `SecretQuestion` stands for one password. A new password is typed twice, because no login can test it.
"""

from collections.abc import Iterator, Mapping, Sequence

from textual.containers import HorizontalGroup
from textual.widgets import Input, Static

from hsmctl.app.plan_secrets import SecretQuestion
from hsmctl.base.secret import Secret
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.column import wrap_text
from hsmctl.screens.widgets.glyph import TextRole, content

_LONGEST_LABEL = 42


class PasswordFields:
    """One masked input for each question, and two for a new password."""

    def __init__(self, questions: Sequence[SecretQuestion], typed: Mapping[str, str]) -> None:
        """Create the inputs. `typed` maps input names to texts that were entered before the window was rebuilt."""
        self._fields: dict[SecretQuestion, list[Input]] = {}
        for question in questions:
            prompts = {str(question.prompt): ""}
            if question.is_new:
                prompts[str(question.prompt.for_confirmation())] = "again"
            self._fields[question] = [
                Input(typed.get(name), placeholder=placeholder, name=name, password=True, compact=True)
                for name, placeholder in prompts.items()
            ]

    def rows(self) -> Iterator[HorizontalGroup]:
        """Yield a row for each question."""
        labels = {question: wrap_text(capital(question.prompt), _LONGEST_LABEL) for question in self._fields}
        width = max((len(line) for lines in labels.values() for line in lines), default=0)
        for question, fields in self._fields.items():
            label = Static(content([((line.ljust(width), TextRole.PLAIN),) for line in labels[question]]))
            yield HorizontalGroup(label, *fields, classes="password")

    @property
    def blank(self) -> list[Input]:
        """The fields that are still empty."""
        return [field for fields in self._fields.values() for field in fields if not field.value]

    @property
    def mistyped(self) -> SecretQuestion | None:
        """The first question whose two entries differ."""
        differing = (question for question, fields in self._fields.items() if fields[0].value != fields[-1].value)
        return next(differing, None)

    @property
    def answers(self) -> dict[SecretQuestion, Secret]:
        """The password that was typed for each question."""
        return {question: Secret(fields[0].value) for question, fields in self._fields.items()}

    def clear(self, question: SecretQuestion) -> None:
        """Empty the fields of one question, and put the cursor there."""
        for field in self._fields[question]:
            field.value = ""
        self._fields[question][0].focus(scroll_visible=False)
