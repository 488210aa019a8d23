"""What points hsmctl and AWS clients at the lab: its own context, an ordinary one, a profile, and variables."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

from hsmctl.lab.client.host import EmulatedHost, available, client_hosts
from hsmctl.lab.configuration import REGION, SECRET_KEY_FILE, LabConfiguration
from hsmctl.lab.folder import LabFolder, write_private
from hsmctl.lab.slow_profile import CREDENTIAL_HELPER_SECONDS, SlowProfile

CRYPTO_USER = "ops_cu"
"""The crypto user of every lab cluster; its password is in the lab's secrets folder."""
OTHER_USER = "batch_cu"
"""The second crypto user of a lab with applications; only the contexts of the demo have its password."""
HARDENED_ADMINS = ("admin", "alice", "bob")
"""The admins of a hardened lab; each has MFA and approves."""
_ROOTS = ("aws-root.pem", "manufacturer-root.pem")
_CREDENTIALS_FILE = "aws_credentials.json"


def write_context(lab: LabFolder, configuration: LabConfiguration, hosts: Sequence[EmulatedHost]) -> None:
    """Write the lab's own context. Paths are relative to the lab's folder.

    This machine is listed as one more client host, `local`, which also works without sshd.
    """
    values: dict[str, object] = {
        "kind": "lab",
        "region": REGION,
        "account_id": configuration.account_id,
        "endpoint_url": configuration.endpoint_url,
        "access_key_id": configuration.access_key_id,
        "secret_access_key_file": f"secrets/{SECRET_KEY_FILE}",
        "user": CRYPTO_USER,
        "customer_ca": "ca/customer-ca.pem",
        "ssh_config": "client/ssh_config",
        "hardware_roots": [f"pki/{name}" for name in _ROOTS],
    }
    if configuration.options.closed_groups:
        values["closed_groups"] = True
    if configuration.options.key_changes:
        values["workload"] = True
    lines = [
        "# Written by the lab each time it starts.",
        *_table("[context.lab]", values),
        f'password = {{ file = "secrets/{CRYPTO_USER}" }}',
        *(f'passwords.{user} = {{ file = "secrets/{user}" }}' for user in _other_users(configuration)),
        *_admin_settings(lab, HARDENED_ADMINS),
        "",
        *_table("[context.lab.subnets]", configuration.subnets),
    ]
    for client in (*map(_client, hosts), _local_client(hosts[0])):
        lines += ["", *_table("[[context.lab.clients]]", client)]
    write_private(lab.context, "\n".join([*lines, ""]).encode())


def ordinary_context(lab: LabFolder, configuration: LabConfiguration, name: str) -> str:
    """The TOML of a context that uses the lab as it would use AWS, with the AWS profile of the same name."""
    hosts = client_hosts(lab, configuration.network_plan)
    values = {
        "emulator": True,
        "profile": name,
        "region": REGION,
        "endpoint_url": configuration.endpoint_url,
        "account_id": configuration.account_id,
        "hardware_roots": [str(lab.pki / root) for root in _ROOTS],
        "customer_ca": str(lab.ca / "customer-ca.pem"),
        "user": CRYPTO_USER,
    }
    clients = [_client(host) for host in hosts]
    if available():
        values["ssh_config"] = str(lab.ssh_config)
    else:
        clients.append(_local_client(hosts[0]))
    other_users = ("admin", *_other_users(configuration))
    lines = [
        *_table(f"[context.{name}]", values),
        f"password = {{ file = {_toml(str(lab.secret(CRYPTO_USER)))} }}",
        *(f"passwords.{user} = {{ file = {_toml(str(lab.secret(user)))} }}" for user in other_users),
        *_admin_settings(lab, HARDENED_ADMINS[1:]),
        "",
        *_table(f"[context.{name}.subnets]", configuration.subnets),
    ]
    for client in clients:
        lines += ["", *_table(f"[[context.{name}.clients]]", client)]
    return "\n".join([*lines, ""])


def write_profile(lab: LabFolder, configuration: LabConfiguration, name: str) -> str:
    """Write the lab's access key to a file, and return a profile for ~/.aws/config that reads it from there."""
    credentials = {
        "Version": 1,
        "AccessKeyId": configuration.access_key_id,
        "SecretAccessKey": configuration.secret_access_key,
    }
    write_private(lab.secret(_CREDENTIALS_FILE), json.dumps(credentials).encode())
    helper = write_credential_helper(lab)
    lines = (
        f"[profile {name}]",
        f"region = {REGION}",
        f"endpoint_url = {configuration.endpoint_url}",
        f"credential_process = sh {shlex.quote(str(helper))}",
    )
    return "\n".join([*lines, ""])


def write_credential_helper(lab: LabFolder) -> Path:
    """Write the script that prints the lab's access key, after a delay if the lab is slow; returns its path."""
    lines = [f"exec cat {shlex.quote(str(lab.secret(_CREDENTIALS_FILE)))}", ""]
    if factor := SlowProfile.read(lab.aws).factor:
        lines.insert(0, f"sleep {factor * CREDENTIAL_HELPER_SECONDS:f}")
    helper = lab.secret("credential_helper.sh")
    write_private(helper, "\n".join(lines).encode())
    return helper


def admin_key_file(lab: LabFolder, admin: str) -> Path:
    """Return the file with the key of a hardened lab's admin, for MFA and approvals."""
    return lab.secret(f"{admin}.pem")


def is_hardened(lab: LabFolder) -> bool:
    """Return whether `lab up --hardened` has given the admins their keys."""
    return admin_key_file(lab, HARDENED_ADMINS[-1]).exists()


def _admin_settings(lab: LabFolder, admins_without_password: Sequence[str]) -> list[str]:
    """Return the lines with the key of each admin of a hardened lab, and with the passwords that a context lacks."""
    if not is_hardened(lab):
        return []
    return [
        *(f"passwords.{admin} = {{ file = {_toml(str(lab.secret(admin)))} }}" for admin in admins_without_password),
        *(f"admin_keys.{admin} = {_toml(str(admin_key_file(lab, admin)))}" for admin in HARDENED_ADMINS),
    ]


def _other_users(configuration: LabConfiguration) -> tuple[str, ...]:
    """The further crypto users whose passwords a context has. The demo covers all keys; a busy lab shows a gap."""
    options = configuration.options
    if options.history and options.key_changes:
        return (OTHER_USER,)
    return ()


def _client(host: EmulatedHost) -> Mapping[str, str]:
    ssh = {"host": host.name} if available() else {}
    return {"name": host.name, **ssh, "source": host.plan.client_name, **_software(host)}


def _local_client(host: EmulatedHost) -> Mapping[str, str]:
    return {"name": "local", **_software(host)}


def _software(host: EmulatedHost) -> Mapping[str, str]:
    return {"cli": str(host.installation.bin / "cloudhsm-cli"), "config_folder": str(host.installation.etc)}


def _table(head: str, values: Mapping[str, object]) -> list[str]:
    return [head, *(f"{key} = {_toml(value)}" for key, value in values.items())]


def _toml(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


def environment(lab: LabFolder, configuration: LabConfiguration) -> Mapping[str, str]:
    """The environment variables that make AWS clients and hsmctl use the lab."""
    return {
        "AWS_ENDPOINT_URL": configuration.endpoint_url,
        "AWS_REGION": REGION,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_ACCESS_KEY_ID": configuration.access_key_id,
        "AWS_SECRET_ACCESS_KEY": configuration.secret_access_key,
        "HSMCTL_LAB_HOME": str(lab.path),
        "HSMCTL_CONTEXT": "lab",
    }
