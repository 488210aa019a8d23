"""The form that compares the keys of two clusters or tokens."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.screens.forms.job import Situation

from hsmctl.app.form_fields import FieldValues, Form, Layout, Pick


def compare(situation: Situation) -> Layout:
    """Offer the context's clusters and tokens; the screen's own is the first side, and not offered as the second."""
    form = situation.form
    sides = [Pick(cluster.cluster_id, meaning=cluster.name) for cluster in situation.clusters]
    sides += [Pick(token.name, meaning="token") for token in situation.context.tokens]
    first = replace(form["first"], label="Compare", picks=tuple(sides), hidden="first" in situation.filled)
    others = tuple(side for side in sides if side.value not in situation.filled.get("first", ()))
    second = replace(form["second"], label="With", picks=others)
    if len(others) == 1:
        second = replace(second, suggested=others[0].value)
    rest = tuple(replace(field, rare=True) for field in form.fields if field.name not in ("first", "second"))
    title = " ".join(("Compare the keys of", *situation.filled.get("first", ("two clusters or tokens",))))

    def layout(_: FieldValues) -> Form:
        return replace(form, title=title, fields=(first, second, *rest))

    return layout
