"""The verbs that advice prints and that destroy something. `change/test_every_impact.py` keeps the lists complete."""

import ast
from functools import cache
from pathlib import Path

import hsmctl
import hsmctl.screens

PASTED_LATE = ("hsm remove", "hsm replace", "cluster scale", "operation resume")
"""See `model/test_pasted_advice.py`."""
NOT_PASTED = {
    "key delete": "it takes only the named key, after its quarantine; --now is never printed with a reason",
    "user delete": "it takes only the named user, and lists the keys again to refuse one who owns any",
    "kms key delete": "it takes only the named key, if unused, and KMS waits at least 7 days",
    "kms store delete": "it is refused while the key store has a key, and has no override",
    "cluster delete": "it is refused while the cluster has an HSM, and its backups stay",
    "backup delete": "a backup gains no key, and can be undeleted for 7 days",
    "cluster modify": "advice lengthens the retention, or migrates with the checks of that moment",
    "backup drill": "it deletes only the temporary cluster that it has made",
    "recovery clean": "it deletes only the temporary cluster of a restore test",
    "cluster up": "it deletes nothing; only the initialization is final",
    "cluster init run": "the cluster can have no key yet",
    "cluster init submit": "the cluster can have no key yet",
    "cluster activate": "the cluster can have no key yet",
    "integration remove": "it deletes the files that hsmctl wrote, and no key on the HSMs",
    "key copy": "it adds a copy, and the source keeps its own",
    "mtls deregister": "it deletes no key, and reads again which hosts need the anchor",
    "mtls enforce": "it deletes no key, and reads again which hosts would be locked out",
}


@cache
def _first_arguments():
    """The text with which each call that makes a command begins; of an f- or t-string, up to its first field."""
    texts = set()
    for package in (hsmctl, hsmctl.screens):
        for path in Path(package.__file__).parent.rglob("*.py"):
            source = path.read_text()
            if "hsmctl.base.command" not in source:
                continue
            for call in ast.walk(ast.parse(source)):
                if isinstance(call, ast.Call) and ast.unparse(call.func).lower().endswith(("command", "partial")):
                    texts.update(filter(None, map(_leading_text, call.args[:2])))
    return tuple(texts)


def _leading_text(node):
    if isinstance(node, ast.JoinedStr | ast.TemplateStr):
        node = node.values[0]
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        return node.value.strip() + " "
    return ""


def is_advised(line):
    return f"{line} ".startswith(_first_arguments())
