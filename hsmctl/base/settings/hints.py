"""Hints that show the TOML to write into the configuration file.

A hint is one line, so that it fits into tables and JSON; `hint_lines` lays it out as TOML that can be copied.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

EXAMPLES: Mapping[str, Mapping[str, str]] = {
    "context": {
        "kind": '"aws"',
        "emulator": "true",
        "profile": '"prod"',
        "region": '"eu-central-1"',
        "endpoint_url": '"https://cloudhsmv2.eu-central-1.amazonaws.com"',
        "account_id": '"111122223333"',
        "accounts": '{ 444455556666 = { role = "hsmctl-network" } }',
        "clusters": '["cluster-a2b3c4d5e6f"]',
        "user": '"app"',
        "password": '{ secretsmanager = "hsm/app" }',
        "passwords": '{ admin = { secretsmanager = "hsm/admin" } }',
        "crypto_users": '["app_pay"]',
        "customer_ca": '"customerCA.crt"',
        "hardware_roots": '["aws-root.crt", "manufacturer-root.crt"]',
        "subnets": '{ eu-central-1a = "subnet-0a1b2c3d" }',
        "ssh_config": '"~/.ssh/config"',
        "deep_allow": '["app-*"]',
        "canary": "true",
        "managed_by": '"terraform"',
        "state": '"s3://my-bucket/hsmctl"',
        "update_clients": "true",
        "protect": "true",
        "read_only": "true",
        "price_per_hour": "1.60",
    },
    "tokens": {
        "name": '"cloudhsm"',
        "module": '"/opt/cloudhsm/lib/libcloudhsm_pkcs11.so"',
        "label": '"hsm1"',
        "serial": '"0123456789abcdef"',
        "slot": "0",
        "environment": '{ SOFTHSM2_CONF = "/etc/softhsm2.conf" }',
        "init_parameters": "\"configdir='sql:/etc/pki/nssdb'\"",
        "host": '"app1"',
        "cluster": '"cluster-a2b3c4d5e6f"',
        "site": '"Frankfurt"',
        "user": '"app"',
        "password": '{ secretsmanager = "hsm/app" }',
    },
    "clients": {
        "name": '"app1"',
        "host": '"app1.internal"',
        "exec": '["kubectl", "exec", "-i", "POD", "--"]',
        "user": '"ec2-user"',
        "port": "22",
        "source": '"i-0a1b2c3d4e5f60718"',
        "cli": '"/opt/cloudhsm/bin/cloudhsm-cli"',
        "config_folder": '"/opt/cloudhsm/etc"',
        "python": '"/usr/bin/python3.11"',
        "sudo": "true",
    },
    "cluster": {
        "user": '"app"',
        "password": '{ secretsmanager = "hsm/orders/app" }',
        "passwords": '{ admin = { secretsmanager = "hsm/orders/admin" } }',
        "crypto_users": '["app_pay"]',
        "customer_ca": '"ordersCA.crt"',
        "clients": '["app1"]',
    },
    "waivers": {"rule": '"NW-01"', "reason": '"ticket 4711"', "until": "2027-03-31", "about": '"cluster-*"'},
    "ui": {"theme": '"hsmctl-contrast"', "keys": '{ refresh = "f5" }'},
}
"""An example value of every key, by its table."""
ENTRIES: Mapping[str, tuple[str, ...]] = {
    "tokens": ("name", "module", "cluster", "user", "password"),
    "clients": ("name", "host"),
    "waivers": ("rule", "reason", "until"),
}
"""The lists of tables of a context, each with the usual keys of an entry."""

_ANY = "NAME"
_HINT = re.compile(r"(.*)under (\[\[?(?:context\..+?|ui)\]\]?) write (.+)")
_NEXT_SETTING = re.compile(r" and (?=[\w.-]+ = )")


def toml_hint(says: str, *settings: str, table: str = "context", context: str = _ANY, cluster: str = "orders") -> str:
    """A hint that ends with settings of a table: whole lines, or keys, which get their example values.

    Without settings it shows a new entry of a list of tables.
    """
    name = toml_key(context)
    heads = {"context": f"[context.{name}]", "cluster": f"[context.{name}.cluster.{toml_key(cluster)}]", "ui": "[ui]"}
    head = heads.get(table, f"[[context.{name}.{table}]]")
    examples = EXAMPLES[table]
    lines = (f"{each} = {examples[each]}" if each in examples else each for each in settings or ENTRIES[table])
    return says + f": under {head} write {' and '.join(lines)}"


def access_hint(account: str) -> str:
    """The setting that lets hsmctl read the network of another account."""
    says = f"give account {account} a role with the policy of `hsmctl iam policy network`, and name it"
    return toml_hint(says, f'accounts.{account} = {{ role = "hsmctl-network" }}')


def hint_lines(hint: str, context: str = "") -> list[str]:
    """The lines of a hint: its text, then any TOML with one setting on each line, for the context of this name."""
    found = _HINT.fullmatch(hint)
    if found is None:
        return [hint]
    head = found[2].replace(f"context.{_ANY}", f"context.{toml_key(context or _ANY)}")
    return [found[1].rstrip(), *(f"  {line}" for line in (head, *_NEXT_SETTING.split(found[3])))]


def toml_key(name: str) -> str:
    """The name as a key in TOML, quoted if necessary."""
    if re.fullmatch(r"[\w-]+", name, re.ASCII):
        return name
    return json.dumps(name, ensure_ascii=False)


ADD_CLIENT = toml_hint('add a client host (for this machine, only name = "local")', table="clients")
ADD_CRYPTO_USER = toml_hint("add a crypto user to the context", "user", "password")
ALLOW_SUDO = toml_hint("allow sudo without a password on this client, and say so in its entry", "sudo", table="clients")
SET_CUSTOMER_CA = toml_hint("name the certificate of the customer CA", "customer_ca")
SET_HARDWARE_ROOTS = toml_hint("give --aws-root FILE --manufacturer-root FILE, or name both files", "hardware_roots")
SET_TOKEN_CLUSTER = toml_hint("name the cluster in the token's entry", "cluster", table="tokens")
