"""Escapes and validates values from hsmctl's configuration that are written into files on a client host.

`integration apply` writes the path of a PKCS#11 module and a token's environment variables into files that the shell,
systemd, OpenSSL or Java read. Each value is either escaped so that it is read as literal text, or refused.
"""

import re
from collections.abc import Mapping

from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import printable, short_label
from hsmctl.integration.rules.integration import HsmLibrary, Integration

_UNESCAPABLE_CHARACTERS = {HsmLibrary.SUNPKCS11: r'["\\$]', HsmLibrary.CLOUDHSM_JCE: r"[^\w/.+@-]"}
"""For each library, the characters of a path that its configuration files cannot escape."""
_ASSIGNMENT = re.compile(r'^(\w+)="((?:\\.|[^"\\])*)"$', re.MULTILINE)


def check_text(integration: Integration, token_variables: Mapping[str, str]) -> None:
    """Raise UsageError if the module's path or one of the token's variables cannot be written as literal text."""
    special = re.search(_UNESCAPABLE_CHARACTERS.get(integration.library, r"\0"), integration.module)
    if special or not integration.module.isprintable():
        why = f"the files of {integration.library} cannot hold a character of this path"
        raise UsageError(
            f"module '{printable(integration.module)}'", why, "name a link with a plain path: --module PATH"
        )
    for name, value in token_variables.items():
        what = f"variable '{short_label(printable(name))}' of the token {integration.token}"
        hint = "correct its environment"
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
            raise UsageError(what, "a name can have only letters, digits and underscores", hint)
        if re.search(r"[\x00-\x08\x0b-\x1f\x7f]", value):
            raise UsageError(what, "its value has a control character", hint)


def format_assignment(name: str, value: str) -> str:
    """Return a line for an environment file, quoted so that the shell and systemd read the same value."""
    return f'{name}="' + re.sub(r'([\\"$`])', r"\\\1", value) + '"'


def parse_assignments(text: str) -> dict[str, str]:
    """Parse the variables in an environment file whose lines `format_assignment` wrote."""
    return {name: re.sub(r"\\(.)", r"\1", value) for name, value in _ASSIGNMENT.findall(text)}


def openssl_value(value: str) -> str:
    """Escape a value for openssl.cnf, so that no part of it is read as a variable, a comment or a quotation."""
    return re.sub(r"""([\\$#"'`])""", r"\\\1", value) + ('""' if value.endswith((" ", "\\")) else "")
