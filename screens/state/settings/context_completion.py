"""Asks for the settings that a context lacks before the wizard can create a cluster in it.

`cluster up` needs a named context that allows changes, a client host, and a crypto user with a place for its password.
`completion_form` builds the form for what is missing, and `complete_context` applies the answers. A read-only context
is never made writable: the answers go into a copy with a new name.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form
from hsmctl.base.errors import UsageError
from hsmctl.base.secret import SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import every_variant
from hsmctl.base.settings.editor import check_context_name, edit_config
from hsmctl.base.settings.keys import parse_key
from hsmctl.base.settings.loader import context_from, read
from hsmctl.base.settings.typed import typed_settings, typed_value
from hsmctl.host.rules.user import check_name
from hsmctl.screens.state.settings.typed_settings import LOCAL, client_entry

_SOURCE_KINDS = (SourceKind.SECRETS_MANAGER, SourceKind.PARAMETER, SourceKind.FILE)
_SOURCE_KINDS_TEXT = "secretsmanager:NAME, ssm:NAME or file:PATH; or prompt, to type it and save nothing"
_SESSION_ONLY = "only until I quit"


def is_incomplete(context: Context) -> bool:
    """Return whether `cluster up` would lack a context that allows changes, a client host or a crypto user."""
    return _needs_copy(context) or not (context.clients and _has_crypto_user(context))


def completion_form(context: Context) -> Form:
    """Return the form that asks for what the context lacks."""
    if not context.name:
        introduction = "A new cluster needs a context with these settings."
    elif context.read_only:
        introduction = f"{context.name} stays read-only. The cluster is created in a copy of it that allows changes."
    else:
        introduction = f"A new cluster needs these settings, which {context.name} lacks."
    fields = tuple(_missing_fields(context))
    return Form(
        path=("prepare",), title="Prepare a context", help=introduction, fields=fields, changes=False, plans=False
    )


def complete_context(context: Context, values: FieldValues, path: Path) -> Context:
    """Return the context with the form's values, and save them in the file `path` if the user chose that.

    Raises HsmctlError if a value is missing or invalid, or the file cannot be written.

    Args:
        values: The form's answers by field name. `save` is always asked; `name`, `host`, `source`, `sudo`, `user` and
            `password` only if the context lacks them. `password` is the place of the password, never the password
            itself.
    """
    answers: dict[str, str] = {}
    for field in _missing_fields(context):
        answers[field.name] = next(iter(values.get(field.name, ())), "").strip()
        if field.required and not answers[field.name]:
            raise UsageError(field.label, "a value is required", field.help)
    name = answers.get("name", context.name)
    known_contexts = read(path)
    if _needs_copy(context):
        check_context_name(name)
        if name in known_contexts:
            raise UsageError(f"context {name}", "it exists", f"choose another name, or use it: :context {name}")
    new_settings = _added_settings(answers)
    validated_context = context_from(
        name, {"user": context.user, **new_settings} if context.user else new_settings, path
    )
    if answers["save"] != _SESSION_ONLY:
        with edit_config(path) as file:
            if _needs_copy(context):
                file.add_context(name, like=context.name)
                file.set(name, {**_account_settings(context), "read_only": "false"})
            file.set(name, typed_settings(new_settings))
    return replace(
        context, name=name, read_only=False, **{key: getattr(validated_context, key) for key in new_settings}
    )


def _has_crypto_user(context: Context) -> bool:
    # A variant is the context with the overrides of one cluster's section applied, or with none.
    return any(variant.user and variant.password for variant in every_variant(context))


def _needs_copy(context: Context) -> bool:
    """Return whether the settings must go into a new context, because this one is read-only or has no name."""
    return context.read_only or not context.name


def _missing_fields(context: Context) -> Iterator[Field]:
    if _needs_copy(context):
        proposed_name = f"{context.name}-admin" if context.name else "admin"
        yield _required_text_field("name", "Context", "The name of the context that allows changes.", proposed_name)
    if not context.clients:
        yield _required_text_field(
            "host", "Client host", f"A host with cloudhsm-cli in the VPC, as for ssh; or {LOCAL}."
        )
        help_text = "The host's instance or address; the cluster's security group then allows it."
        yield replace(_required_text_field("source", "Its instance", help_text), required=False)
        help_text = "Configure the client as root."
        yield Field(name="sudo", option="", kind=FieldKind.FLAG, label="Use sudo", help=help_text)
    if not _has_crypto_user(context):
        if not context.user:
            yield _required_text_field(
                "user", "Crypto user", "The user that is created for applications and key checks.", "app"
            )
        help_text = f"Where its generated password is kept: {_SOURCE_KINDS_TEXT}."
        yield _required_text_field(
            "password", "Password in", help_text, f"secretsmanager:hsm/{{cluster}}/{context.user or 'app'}"
        )
    choices = ("in the configuration", _SESSION_ONLY)
    help_text = "A stopped change can be resumed only with the same settings."
    yield Field(
        name="save",
        option="",
        kind=FieldKind.CHOICE,
        label="Keep this",
        help=help_text,
        choices=choices,
        default=choices[0],
    )


def _required_text_field(name: str, label: str, help_text: str, default: str = "") -> Field:
    return Field(name=name, option="", kind=FieldKind.TEXT, label=label, help=help_text, required=True, default=default)


def _added_settings(typed: dict[str, str]) -> dict[str, Any]:
    """Return the typed values as the configuration file has them."""
    added: dict[str, Any] = {}
    if "user" in typed:
        added["user"] = check_name(typed["user"])
    if "password" in typed:
        kind, _, place = typed["password"].partition(":")
        if typed["password"] != SourceKind.PROMPT and (kind not in _SOURCE_KINDS or not place):
            raise UsageError("Password in", "it names a place, and is not the password", f"write {_SOURCE_KINDS_TEXT}")
        added["password"] = typed_value(parse_key("password"), typed["password"])
    if "host" in typed:
        added["clients"] = [client_entry(typed["host"], typed["source"], sudo=bool(typed["sudo"]))]
    return added


def _account_settings(context: Context) -> dict[str, str]:
    """Return the profile, region and account in use, which options may have chosen."""
    settings = {"profile": context.profile, "region": context.region, "account_id": context.account_id}
    return {key: value for key, value in settings.items() if value}
