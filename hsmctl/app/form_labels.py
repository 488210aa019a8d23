"""The words of a form: its title and the labels of its fields, made from what the command declares."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

import click

from hsmctl.cli.parameters import current_names, overrides_check

_PREPOSITIONS = frozenset(("by", "for", "from", "in", "into", "on", "only", "to", "with"))
"""Options that read well only in a command line; the label is the name of what they take."""
_ACRONYMS = "aad arn aws az ca cidr csr der hkdf hsm iam id ip iv kms mac mfa mgf oaep ui url vpc"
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
"""By the name of a parameter and of its option, where the option is no label."""
_TITLES: Mapping[str, str] = {
    "backup drill": "Test a restore",
    "backup inspect": "Backup",
    "backup list": "Backups of the region",
    "backup release": "Let a backup expire",
    "backup restore": "Undelete backup",
    "client add": "Add client host",
    "client install-ca": "Install the CA on a client host",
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
    "sync hold set": "Put the cluster on hold",
    "sync repair": "Repair key",
    "sync report": "Summary of sync checks",
    "token doctor": "Test mechanisms",
    "token show": "Token and mechanisms",
    "user change-password": "Change password",
    "user mfa enrol": "Enrol MFA key",
    "user mfa remove": "Remove MFA key",
}
"""For commands whose words make no title."""
_VERBS = frozenset(
    "abandon activate add apply configure connect copy create delete derive disable disconnect enable export generate "  # noqa: SIM905
    "import modify remove rename repair replace replicate restore retain rotate scale share tag undelete unlock "
    "unshare untag unwrap wrap".split()
)
_THINGS = frozenset(("backup", "client", "cluster", "hsm", "integration", "key", "kms", "operation", "user"))
"""The nouns that are the object of these verbs: `key generate` is "Generate key"."""


def form_title(path: Sequence[str]) -> str:
    """The title of a command's form."""
    if title := _TITLES.get(" ".join(path)):
        return title
    *noun, verb = path
    return _spelled(" ".join((verb, *noun) if verb in _VERBS and path[0] in _THINGS else path))


def field_label(parameter: click.Parameter) -> str:
    """The label of a parameter's field."""
    name = str(parameter.name)
    option = current_names(parameter)[-1].lstrip("-")
    is_flag = isinstance(parameter, click.Option) and parameter.is_flag
    if (name, option) in _LABELS and not (is_flag and option == "ca"):
        return _LABELS[name, option]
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
