"""Values from the context that end up in files on the host. Each stays text there, or is refused."""

from __future__ import annotations

import re
from collections.abc import Mapping

from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import brief, printable
from hsmctl.integration.rules.integration import HsmLibrary, Integration

_SPECIAL = {HsmLibrary.SUNPKCS11: r'["\\$]', HsmLibrary.CLOUDHSM_JCE: r"[^\w/.+@-]"}
"""The characters of a path for which the files of a library have no escape."""
_ASSIGNMENT = re.compile(r'^(\w+)="((?:\\.|[^"\\])*)"$', re.MULTILINE)


def check_text(one: Integration, values: Mapping[str, str]) -> None:
    """Raise UsageError if a file would not read the module's path or a variable of the token as it is meant."""
    special = re.search(_SPECIAL.get(one.library, r"\0"), one.module)
    if special or not one.module.isprintable():
        why = f"the files of {one.library} cannot hold a character of this path"
        raise UsageError(f"module '{printable(one.module)}'", why, "name a link with a plain path: --module PATH")
    for name, value in values.items():
        what = f"variable '{brief(printable(name))}' of the token {one.token}"
        hint = "correct its environment"
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
            raise UsageError(what, "a name can have only letters, digits and underscores", hint)
        if re.search(r"[\x00-\x08\x0b-\x1f\x7f]", value):
            raise UsageError(what, "its value has a control character", hint)


def assignment(name: str, value: str) -> str:
    """A line of an environment file that the shell and systemd read alike."""
    return f'{name}="' + re.sub(r'([\\"$`])', r"\\\1", value) + '"'


def assigned(text: str) -> dict[str, str]:
    """The variables in a file of such lines."""
    return {name: re.sub(r"\\(.)", r"\1", value) for name, value in _ASSIGNMENT.findall(text)}


def openssl_value(value: str) -> str:
    """A value in openssl.cnf, in which nothing is a variable, a comment or a quotation."""
    return re.sub(r"""([\\$#"'`])""", r"\\\1", value) + ('""' if value.endswith((" ", "\\")) else "")
