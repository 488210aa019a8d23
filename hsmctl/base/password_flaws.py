"""Detects stored passwords that are probably wrong: stray characters, a JSON document, or a placeholder.

An HSM locks a user after a few failed logins, so the code that reads a password from a file, a command or AWS checks it
here before it is tried.
"""

import re

from hsmctl.base.text_file import lookalike

_JSON = re.compile(r"""\s*(\{\s*|\{.*:.*|\{\s*["'].*\}\s*|\[\s*["{].*\]\s*)""", re.DOTALL)
"""Matches a JSON object or list, even if damaged or cut after its first line. A leading bracket is not enough, because
a generated password can begin with one."""
_TEMPLATE = re.compile(r"<[\w .-]+>|\$\{.+\}|\{\{.+\}\}|%%.+%%|(.)\1+")
"""Matches a template variable such as `<password>` or `${PIN}`, or one repeated character."""
_COUNTING = re.compile("0?12345678(90?)?")
_PLACEHOLDER_PARTS = re.compile("change(me|it|this)|replace(me|this)|placeholder|tobe(changed|replaced|set)")
_PLACEHOLDER_WORDS = re.compile(
    "(my|your|the)?(default|dummy|example|initial|sample|temp|temporary|todo|tbd)?(password|secret|value)?(here)?"
    "|undefined|uninitialized|notset(yet)?|setme(later)?|redacted"
)


def stray_characters(password: str) -> str:
    """Describe what an editor, a shell or copying probably added to a password; empty if nothing."""
    if "\n" in password.strip():
        lines = password.strip().count("\n") + 1
        return f"it has {lines} lines"
    if password != password.strip():
        return "it begins or ends with whitespace"
    if len(password) > 2 and password[0] == password[-1] and password[0] in "\"'":
        return "it is in quotes"
    if character := lookalike(password):
        return f"it contains {character}"
    if not password.isprintable():
        return "it contains a control character"
    return ""


def looks_like_json(text: str) -> bool:
    """Return whether a text is meant as a JSON document, valid or not."""
    return _JSON.fullmatch(text) is not None


def is_placeholder(password: str) -> bool:
    """Return whether a password is only a stand-in for a real one, like `changeme` in a template."""
    if _TEMPLATE.fullmatch(password) or _COUNTING.fullmatch(password):
        return True
    letters = re.sub(r"[\W\d_]", "", password.lower())
    if not letters:
        return False
    return bool(_PLACEHOLDER_PARTS.search(letters) or _PLACEHOLDER_WORDS.fullmatch(letters))
