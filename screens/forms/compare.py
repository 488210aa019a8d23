"""The UI's form for `sync diff`, which compares the keys of two clusters or PKCS#11 tokens."""

from dataclasses import replace

from hsmctl.app.form_fields import Layout, Pick
from hsmctl.screens.forms.job import FormSituation


def compare(situation: FormSituation) -> Layout:
    """Offer the clusters and tokens of the current settings as the fields `first` and `second`."""
    form = situation.form
    sides = [Pick(cluster.cluster_id, meaning=cluster.name) for cluster in situation.clusters]
    sides += [Pick(token.name, meaning="token") for token in situation.context.tokens]
    first_field = replace(form["first"], label="Compare", picks=tuple(sides))
    second_sides = tuple(side for side in sides if side.value not in situation.filled.get("first", ()))
    second_field = replace(form["second"], label="With", picks=second_sides)
    if len(second_sides) == 1:
        second_field = replace(second_field, suggested=second_sides[0].value)
    advanced_fields = tuple(replace(field, rare=True) for field in form.fields if field.name not in ("first", "second"))
    title = " ".join(("Compare the keys of", *situation.filled.get("first", ("two clusters or tokens",))))
    fields = (first_field, second_field, *advanced_fields)
    open_fields = tuple(field for field in fields if field.name not in situation.filled)
    return lambda _: replace(form, title=title, fields=open_fields)
