"""What is needed to write a form of its own for a shell command: which fields it shows, and what it offers in them.

A *job* is the function that defines such a form, and is listed in `registry.py` under its command. It takes the
`FormSituation` and returns a `Layout`, a function that builds the form from the current values. The job runs once, on a
thread, so it may ask AWS or a token. Its layout runs after every key press and must not wait for anything:

    def sign(situation: FormSituation) -> Layout:
        form = situation.form

        def layout(values: FieldValues) -> Form:
            file = replace(form["file"], label="File to sign")
            out = replace(form["out"], label="Signature", suggested=f"{first(values, 'file')}.sig")
            return replace(form, title="Sign a file", fields=(file, out))

        return layout

A layout must always return the same fields in the same order, and marks as `hidden` one that does not apply to the
current values. A field that the job leaves out is not asked for, and keeps the value that the screen filled in, if any.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from hsmctl.app.form_fields import Field, FieldValues, Form, Layout
from hsmctl.aws.cluster import Cluster
from hsmctl.base.settings import Context
from hsmctl.connection import Connection
from hsmctl.screens.state.commands.command import ArgumentKind


@dataclass(frozen=True, slots=True, kw_only=True)
class FormSituation:
    """What is known when a form opens: the command's fields, the cluster, given values, and the screen's rows."""

    form: Form
    """The generated form, with all fields of the command."""
    connection: Connection
    cluster: Cluster | None = None
    clusters: Sequence[Cluster] = ()
    filled: FieldValues = field(default_factory=dict)
    """The values that the screen supplies, such as the cluster or the selected key, by field name."""
    typed: FieldValues = field(default_factory=dict)
    """The values that were typed after `:` or come from a suggested command, by field name."""
    selected: Sequence[object] = ()
    """The marked rows of the screen's list, or the selected one."""
    rows: Sequence[object] = ()
    """All rows of the screen's list."""
    listed: Mapping[ArgumentKind, Sequence[str]] = field(default_factory=dict)
    """The keys, users, HSMs and tokens that the screen knows."""

    @property
    def context(self) -> Context:
        """The settings in use; those of the cluster, if there is one."""
        if self.cluster:
            return self.connection.context_of(self.cluster)
        return self.connection.context


type Job = Callable[[FormSituation], Layout]


def with_typed_fields(layout: Layout, situation: FormSituation) -> Layout:
    """Add the fields that were typed after `:` although the job does not ask for them, so that nothing is dropped.

    A name in `form.fixed` is not added, because the job derives that value from other fields.
    """

    def layout_with_typed(values: FieldValues) -> Form:
        form = layout(values)
        missing = [name for name in situation.typed if not form.field(name) and name not in form.fixed]
        return replace(form, fields=(*form.fields, *(situation.form[name] for name in missing)))

    return layout_with_typed


def with_advised_fields(layout: Layout, advised: Sequence[Field]) -> Layout:
    """Add the fields that an error or a plan advises, and unfold those that the form has.

    A field is folded under "Advanced" while it is `rare`.
    """
    advised_names = {form_field.name for form_field in advised}

    def unfold_if_advised(form_field: Field) -> Field:
        return replace(form_field, rare=form_field.rare and form_field.name not in advised_names)

    def layout_with_advised(values: FieldValues) -> Form:
        form = layout(values)
        missing = [form_field for form_field in advised if not form.field(form_field.name)]
        return replace(form, fields=tuple(map(unfold_if_advised, (*form.fields, *missing))))

    return layout_with_advised
