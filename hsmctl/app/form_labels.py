"""The words of a form: its title and the labels of its fields, made from what the command declares."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

import click

from hsmctl.cli.parameters import current_names, overrides_check

_PREPOSITIONS = frozenset(("by", "for", "from", "in", "into", "on", "only", "to", "with"))
"""Options that read well only in a command line; the label is the name of what they take."""
_WORDS: Mapping[str, str] = {
    **{word: word.upper() for word in ("aad", "aws", "az", "ca", "csr", "der", "hkdf", "hsm", "id", "ip", "iv")},
    **{word: word.upper() for word in ("kms", "mfa", "mgf", "oaep")},
    "attr": "attributes",
    "bundle": "approval file",
    "cert": "certificate",
    "hsms": "HSMs",
    "kid": "key ID",
    "kind": "type",
    "mtls": "mTLS",
    "now": "skip the wait",
    "out": "output file",
    "sink": "password store",
    "via": "evidence",
    "zone": "AZ",
    "zones": "AZs",
}
_VERBS = frozenset(
    "abandon activate add apply configure connect copy create delete derive disable disconnect enable export generate "  # noqa: SIM905
    "import modify remove rename repair replace replicate restore retain rotate scale share tag undelete unlock "
    "unshare untag unwrap wrap".split()
)
_THINGS = frozenset(("backup", "client", "cluster", "hsm", "integration", "key", "kms", "operation", "user"))
"""The nouns that are the object of these verbs: `key generate` is "Generate key"."""


def form_title(path: Sequence[str]) -> str:
    """The title of a command's form."""
    *noun, verb = path
    return _spelled(" ".join((verb, *noun) if verb in _VERBS and path[0] in _THINGS else path))


def field_label(parameter: click.Parameter) -> str:
    """The label of a parameter's field."""
    name = str(parameter.name)
    option = current_names(parameter)[-1].lstrip("-")
    if option in _PREPOSITIONS:
        kind = (parameter.metavar or name).lower()
        own = {"to": f"target {kind}", "from": f"source {kind}", "by": f"wrapping {kind}", "on": "HSM or token"}
        return _spelled(own.get(option, kind) if parameter.metavar and name != "total" else name)
    return _spelled(f"sign with {name}" if option == "sign" else option)


def field_help(parameter: click.Parameter) -> tuple[str, str]:
    """What a parameter means, and what applies if it is left out, as its help text says."""
    says = (parameter.help or "") if isinstance(parameter, click.Option) else ""
    default = re.search(r"Default: (.+?)\.(?: |$)", says)
    return says, "a reason, saved in the journal" if overrides_check(parameter) else default[1] if default else ""


def _spelled(text: str) -> str:
    first, *more = (_WORDS.get(word, word) for word in re.split(r"[-_ ]", text))
    return " ".join((first[:1].upper() + first[1:] if first.split()[0].islower() else first, *more))
