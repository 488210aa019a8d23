"""Extracts a password from the value of a secret or parameter in AWS, and writes a new one in the same format.

The value may be a JSON object, `user:password` as in a CloudHSM PIN, or the password alone. Applications read the same
secret, so its format must survive a password change. `secrets.py` makes the AWS calls.
"""

import json
import re
from contextlib import suppress
from typing import Any

from hsmctl.base.errors import UsageError
from hsmctl.base.password_flaws import looks_like_json, stray_characters
from hsmctl.base.secret import EXACT_COMMAND, Secret

_PASSWORD_FIELDS = ("password", "hsm_password")
_USER_FIELDS = ("username", "hsm_user", "user")
"""The field names are matched in any case. `HSM_USER` and `HSM_PASSWORD` are what the JCE provider reads."""
_FORMATS = 'store {"username": "…", "password": "…"}, or the password alone'
_FIELD_NAME = re.compile(r"[A-Za-z_.-]{1,40}\d?")
"""Matches the field names that an error may show. Any other name could be a password that was entered as a name."""


def password_in(value: str, user: str, what: str, field: str = "") -> Secret:
    """Return the password of `user` from a stored value.

    For the user `app`, the values `{"username": "app", "password": "pw"}`, `app:pw` and `pw` all give `pw`. Text is
    split at its first colon only if there is a `user`.

    If the value names its owner, that must be `user`. The exception is a `field` with an unusual name, such as
    `app_pin`: that secret may hold several users' passwords, so its username is ignored. Any `field` may hold a PIN,
    whose `user:` is removed.

    Raises UsageError if there is no password, it is another user's, or it looks like a mistake of copying, such as
    quotes or spaces around it. So no login attempt is wasted on it.

    Args:
        user: The HSM user; empty for a token without users.
        what: Names the secret in errors.
        field: The JSON field that holds the password; empty for one of `_PASSWORD_FIELDS`.
    """
    text = value.removeprefix("\ufeff").rstrip("\r\n")
    owner = user
    password = text
    if (members := _parse_json_object(text)) is not None:
        password = _password_from_json(members, what, field)
        # A secret whose field must be chosen can hold several users' passwords.
        if not field or field.lower() in _PASSWORD_FIELDS:
            owner = str(members.get(_find_field(members, _USER_FIELDS), user))
    elif looks_like_json(text):
        raise UsageError(what, "not used, because it is not a valid JSON object", _FORMATS)
    elif field:
        raise UsageError(what, f"it is not a JSON object, so it has no field {field}", f"remove #{field} from its name")
    elif user and ":" in text:
        owner, _, password = text.partition(":")
    if field and password.lower().startswith(f"{user.lower()}:"):
        password = password.partition(":")[2]
    if not password:
        raise UsageError(what, "it holds no password", _FORMATS)
    # The other name is not shown, because it can be the start of a password.
    if user and owner.lower() != user.lower():
        why = f"not used, because its username is not {user}"
        raise UsageError(what, why, "correct the secret, or the user in the context")
    if flaw := stray_characters(password):
        raise UsageError(what, f"the password was not used, because {flaw}", f"correct it; {EXACT_COMMAND}")
    return Secret(password)


def with_password(old: str | None, user: str, password: Secret, field: str = "") -> str:
    """Return the value to store: the new password in the format of `old`, or as JSON if that is None.

    Plain text keeps its `user:` prefix, if it has one. In a JSON object only the password's field changes. It keeps
    such a prefix only if it was chosen with `field`, because only then does `password_in` remove the prefix again.
    """
    if old is None:
        return json.dumps({"username": user, field or "password": password.reveal()})
    members = _parse_json_object(old.removeprefix("\ufeff"))
    if members is None:
        return _user_prefix(old) + password.reveal()
    name = field or _find_field(members, _PASSWORD_FIELDS) or "password"
    prefix = _user_prefix(str(members.get(name, ""))) if field else ""
    return json.dumps({**members, name: prefix + password.reveal()})


def _user_prefix(pin: str) -> str:
    """Return the `user:` of a PKCS#11 PIN; empty for a password alone."""
    user, colon, _ = pin.rpartition(":")
    return user + colon


def _password_from_json(members: dict[str, Any], what: str, field: str) -> str:
    name = field or _find_field(members, _PASSWORD_FIELDS)
    if not name or name not in members:
        shown = ", ".join(filter(_FIELD_NAME.fullmatch, members))
        why = f"it has no field {field or 'password'}"
        if shown:
            why += f", only {shown}"
        raise UsageError(what, why, "choose the field with the password by writing its name as NAME#FIELD")
    password = members[name]
    if not isinstance(password, str):
        raise UsageError(what, f"its field {name} is not a string", _FORMATS)
    return password


def _find_field(members: dict[str, Any], names: tuple[str, ...]) -> str:
    """Return the first of these fields that the object has, as it is spelled there; empty if none."""
    spellings = {name.lower(): name for name in members}
    for name in names:
        if name in members:
            return name
        if name in spellings:
            return spellings[name]
    return ""


def _parse_json_object(value: str) -> dict[str, Any] | None:
    """Parse a JSON object, or return None for any other text."""
    with suppress(ValueError, RecursionError):
        if isinstance(document := json.loads(value), dict):
            return document
    return None
