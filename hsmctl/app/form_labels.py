"""Derives the title of a form, and the labels and help of its fields, from a click command.

`app/forms.py` calls it when it builds a form for the terminal UI. A label is normally the option's name, spelled out:
`--min-azs` becomes "Minimum AZs". The tables here hold the abbreviations and the exceptions.
"""

import re
from collections.abc import Mapping, Sequence

import click

from hsmctl.cli.parameters import current_names, overrides_check

_PREPOSITIONS = frozenset(("by", "for", "from", "in", "into", "on", "only", "to", "with"))
"""Option names that make no sense as a label. Such a field is labelled after the value that it takes."""
_ACRONYMS = "aad arn aws az ca cidr crl csr der hkdf hsm iam id ip iv kms mac mfa mgf oaep ocsp oid ui url vpc"
_WORDS: Mapping[str, str] = {
    **{word: word.upper() for word in _ACRONYMS.split()},
    "alg": "algorithm",
    "attr": "attributes",
    "azs": "AZs",
    "bundle": "approval file",
    "cert": "certificate",
    "cronjob": "CronJob",
    "hsms": "HSMs",
    "kid": "key ID",
    "kind": "type",
    "max": "maximum",
    "min": "minimum",
    "mtls": "mTLS",
    "now": "skip the wait",
    "out": "output file",
    "sink": "password store",
    "via": "evidence",
    "zone": "AZ",
    "zones": "AZs",
}
"""How a word of an option or command is written in a label or title."""
_LABELS: Mapping[tuple[str, str], str] = {
    ("admin_key", "admin-key"): "Admin's MFA key",
    ("benches", "benches"): "Benchmarks",
    ("ca", "ca"): "CA certificate",
    ("ca_key_out", "ca-key-out"): "New CA key file",
    ("ca_token", "ca-on"): "CA token",
    ("client", "client"): "Client host",
    ("csr_folder", "csr-out"): "Folder for CSRs",
    ("every", "every"): "Interval",
    ("hsm_type", "type"): "HSM type",
    ("lost_region", "region"): "Lost region",
    ("networks", "from"): "Source CIDR or VPC",
    ("no_reach", "no-reach"): "Skip the network",
    ("peers", "admit"): "Allow from",
    ("self_signed", "self-signed"): "Self-signed",
    ("sync_every", "sync-every"): "Sync interval",
    ("temporary", "temporary"): "Temporary cluster",
    ("terms", "terms"): "Filter",
}
"""Labels that cannot be derived, by the parameter's name and the option's name."""
_TITLES: Mapping[str, str] = {
    "backup drill": "Test a restore",
    "backup inspect": "Backup",
    "backup list": "Backups of the region",
    "backup release": "Let a backup expire",
    "backup restore": "Undelete backup",
    "client add": "Add client host",
    "client install-ca": "Install the CA",
    "cluster capacity": "Capacity",
    "cluster init csr": "Get the cluster's CSR",
    "cluster init run": "Initialize cluster",
    "cluster init sign": "Sign the cluster's CSR",
    "cluster init submit": "Submit the cluster's certificate",
    "cluster init verify": "Verify the HSM's hardware",
    "cluster up": "New cluster",
    "cluster what-if": "Simulate an outage",
    "key bench": "Benchmark",
    "key cert export": "Export certificate",
    "key cert import": "Import certificate",
    "key cert list": "List certificates",
    "key csr": "Create CSR",
    "key data-key decrypt": "Decrypt data key",
    "key data-key generate": "Generate data key",
    "key decrypt": "Decrypt file",
    "key encrypt": "Encrypt file",
    "key inventory": "Inventory",
    "key issue": "Issue certificate",
    "key lint": "Check the rules for keys",
    "key mac": "Compute MAC",
    "key selfsign": "Create self-signed certificate",
    "key set": "Set key attributes",
    "key show": "Key",
    "key sign": "Sign file",
    "key verify": "Verify signature",
    "login reset": "Clear the failed-login guard",
    "login status": "Failed logins",
    "mtls deregister": "Remove trust anchor",
    "mtls enforce": "Enforce mTLS",
    "mtls register": "Add trust anchor",
    "mtls release": "Stop enforcing mTLS",
    "net collect": "Save a snapshot of the network",
    "net exposure": "Who else can reach the HSMs",
    "net links": "Network links",
    "sync canary": "Test replication",
    "sync diff": "Compare keys",
    "sync history": "Earlier sync checks",
    "sync hold list": "Clusters on hold",
    "sync dismiss": "Dismiss problem",
    "sync hold release": "Release the hold",
    "hsm wait": "Wait for the HSMs",
    "sync hold set": "Put the cluster on hold",
    "sync repair": "Repair key",
    "sync report": "Summary of sync checks",
    "token doctor": "Test mechanisms",
    "token show": "Token and mechanisms",
    "user change-password": "Change password",
    "user mfa enrol": "Enrol MFA key",
    "user mfa remove": "Remove MFA key",
}
"""Titles that cannot be derived from the words of the command."""
_VERBS = frozenset(
    "abandon activate add apply configure connect copy create delete derive disable disconnect enable export generate "  # noqa: SIM905
    "import modify remove rename repair replace replicate restore retain rotate scale share tag undelete unlock "
    "unshare untag unwrap wrap".split()
)
_OBJECT_NOUNS = frozenset(("backup", "client", "cluster", "hsm", "integration", "key", "kms", "operation", "user"))
"""The nouns that follow one of `_VERBS` in a title: `key generate` becomes "Generate key"."""


def form_title(path: Sequence[str]) -> str:
    """Return the title of a command's form; `path` has the words of the command."""
    if title := _TITLES.get(" ".join(path)):
        return title
    *noun, verb = path
    return _spell_out(" ".join((verb, *noun) if verb in _VERBS and path[0] in _OBJECT_NOUNS else path))


def field_label(parameter: click.Parameter) -> str:
    """Return the label of a parameter's field.

    The first case that applies decides. An entry in `_LABELS` is used as it is, except that the entry for `--ca` is
    meant for a file, and not for a flag of that name.

    An option that is a preposition is labelled after its metavar, so `--to CLUSTER` becomes "Target cluster". Without a
    metavar, the parameter's name is the label. So it is for `total`, the number of HSMs in `cluster scale --to`.

    `--sign` becomes "Sign with" and the parameter's name. Any other option is spelled out, by its first long name;
    later names are old ones.
    """
    name = str(parameter.name)
    option = current_names(parameter)[-1].lstrip("-")
    is_flag = isinstance(parameter, click.Option) and parameter.is_flag
    if (name, option) in _LABELS and not (is_flag and option == "ca"):
        return _LABELS[name, option]
    if option in _PREPOSITIONS:
        kind = (parameter.metavar or name).lower()
        labels_by_option = {
            "to": f"target {kind}",
            "from": f"source {kind}",
            "by": f"wrapping {kind}",
            "on": "HSM or token",
        }
        return _spell_out(labels_by_option.get(option, kind) if parameter.metavar and name != "total" else name)
    return _spell_out(f"sign with {name}" if option == "sign" else option)


def field_help(parameter: click.Parameter) -> tuple[str, str]:
    """Return a parameter's help text, and a short text on its value or its default.

    An option that overrides a safety check takes the operator's reason as its value, and the second text says so. For
    any other, the second text is what follows "Default:" in the help, such as "now" for "Default: now."; empty if the
    help names no default.
    """
    help_text = (parameter.help or "") if isinstance(parameter, click.Option) else ""
    default = re.search(r"Default: (.+?)\.(?: |$)", help_text)
    return help_text, "a reason, saved in the journal" if overrides_check(parameter) else default[1] if default else ""


def _spell_out(text: str) -> str:
    """Expand the abbreviations in a name, join its words with spaces, and capitalize the first."""
    first, *other_words = (_WORDS.get(word, word) for word in re.split(r"[-_ ]", text))
    return " ".join((first[:1].upper() + first[1:] if first.split()[0].islower() else first, *other_words))
