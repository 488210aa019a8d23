"""Writes the settings that point hsmctl and AWS clients at the lab.

The lab's own context, which `--lab` selects, is rewritten at each start. An "ordinary" context is printed by `lab
context`: it goes through an AWS profile, so that hsmctl treats the lab like real AWS. Other AWS clients can use that
profile, or the environment variables of `lab env`.
"""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path

from hsmctl.base.shell_lines import posix_line
from hsmctl.lab.client import sshd
from hsmctl.lab.client.host import EmulatedHost, client_hosts
from hsmctl.lab.configuration import REGION, SECRET_KEY_FILE, LabConfiguration
from hsmctl.lab.folder import LabFolder, write_private
from hsmctl.lab.slow_profile import CREDENTIAL_HELPER_SECONDS, SlowProfile

CRYPTO_USER = "ops_cu"
"""The crypto user of every lab cluster; its password is in the lab's secrets folder."""
OTHER_USER = "batch_cu"
"""The second crypto user of a lab with applications. Only the contexts of a `--demo` lab have its password."""
HARDENED_ADMINS = ("admin", "alice", "bob")
"""The admins that `lab up --hardened` sets up; each has MFA and is registered for quorum approval."""
_HARDWARE_ROOT_FILES = ("aws-root.pem", "manufacturer-root.pem")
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
        "hardware_roots": [f"pki/{name}" for name in _HARDWARE_ROOT_FILES],
    }
    if configuration.options.closed_groups:
        values["closed_groups"] = True
    if configuration.options.key_changes:
        values["workload"] = True
    lines = [
        "# Written by the lab each time it starts.",
        *_toml_table("[context.lab]", values),
        f'password = {{ file = "secrets/{CRYPTO_USER}" }}',
        *(f'passwords.{user} = {{ file = "secrets/{user}" }}' for user in _extra_crypto_users(configuration)),
        *_admin_settings(lab, HARDENED_ADMINS),
        "",
        *_toml_table("[context.lab.subnets]", configuration.subnets),
    ]
    for client in (*map(_client_settings, hosts), _local_client_settings(hosts[0])):
        lines += ["", *_toml_table("[[context.lab.clients]]", client)]
    write_private(lab.context, "\n".join([*lines, ""]).encode())


def ordinary_context(lab: LabFolder, configuration: LabConfiguration, name: str) -> str:
    """Return the TOML of a context that uses the lab like real AWS, through the AWS profile `name`."""
    hosts = client_hosts(lab, configuration.network_plan)
    values = {
        "emulator": True,
        "profile": name,
        "region": REGION,
        "endpoint_url": configuration.endpoint_url,
        "account_id": configuration.account_id,
        "hardware_roots": [str(lab.pki / root) for root in _HARDWARE_ROOT_FILES],
        "customer_ca": str(lab.ca / "customer-ca.pem"),
        "user": CRYPTO_USER,
    }
    clients = [_client_settings(host) for host in hosts]
    if sshd.is_usable():
        values["ssh_config"] = str(lab.ssh_config)
    else:
        clients.append(_local_client_settings(hosts[0]))
    other_users = ("admin", *_extra_crypto_users(configuration))
    lines = [
        *_toml_table(f"[context.{name}]", values),
        f"password = {{ file = {_toml_value(str(lab.secret(CRYPTO_USER)))} }}",
        *(f"passwords.{user} = {{ file = {_toml_value(str(lab.secret(user)))} }}" for user in other_users),
        *_admin_settings(lab, HARDENED_ADMINS[1:]),
        "",
        *_toml_table(f"[context.{name}.subnets]", configuration.subnets),
    ]
    for client in clients:
        lines += ["", *_toml_table(f"[[context.{name}.clients]]", client)]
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
        posix_line(t"credential_process = sh {helper}"),
    )
    return "\n".join([*lines, ""])


def write_credential_helper(lab: LabFolder) -> Path:
    """Write the script that prints the lab's access key, after a delay if the lab is slow; returns its path."""
    lines = [posix_line(t"exec cat {lab.secret(_CREDENTIALS_FILE)}"), ""]
    if factor := SlowProfile.read(lab.aws).factor:
        lines.insert(0, f"sleep {factor * CREDENTIAL_HELPER_SECONDS:f}")
    helper = lab.secret("credential_helper.sh")
    write_private(helper, "\n".join(lines).encode())
    return helper


def admin_key_file(lab: LabFolder, admin: str) -> Path:
    """Return the file with the private key that an admin of a hardened lab uses for MFA and approvals."""
    return lab.secret(f"{admin}.pem")


def is_hardened(lab: LabFolder) -> bool:
    """Return whether `lab up --hardened` has given the admins their keys."""
    return admin_key_file(lab, HARDENED_ADMINS[-1]).exists()


def _admin_settings(lab: LabFolder, admins_without_password: Sequence[str]) -> list[str]:
    """Return the TOML lines that name the admins' key and password files; none unless the lab is hardened.

    Args:
        admins_without_password: The admins whose password file the context does not name yet.
    """
    if not is_hardened(lab):
        return []
    return [
        *(
            f"passwords.{admin} = {{ file = {_toml_value(str(lab.secret(admin)))} }}"
            for admin in admins_without_password
        ),
        *(f"admin_keys.{admin} = {_toml_value(str(admin_key_file(lab, admin)))}" for admin in HARDENED_ADMINS),
    ]


def _extra_crypto_users(configuration: LabConfiguration) -> tuple[str, ...]:
    """Return the crypto users besides `CRYPTO_USER` whose passwords a context includes.

    A `--demo` lab, which has both `history` and applications (`key_changes`), includes the second user, so that checks
    cover all keys. A lab with only `--workload` leaves the user out, to show how checks report keys that they cannot
    see.
    """
    options = configuration.options
    if options.history and options.key_changes:
        return (OTHER_USER,)
    return ()


def _client_settings(host: EmulatedHost) -> Mapping[str, str]:
    """Return the context's entry for a client host; it has an SSH host only if sshd is usable."""
    ssh = {"host": host.name} if sshd.is_usable() else {}
    return {"name": host.name, **ssh, "source": host.plan.client_name, **_software_paths(host)}


def _local_client_settings(host: EmulatedHost) -> Mapping[str, str]:
    """Return the context's entry that runs a client host's software directly on this machine."""
    return {"name": "local", **_software_paths(host)}


def _software_paths(host: EmulatedHost) -> Mapping[str, str]:
    return {"cli": str(host.installation.bin / "cloudhsm-cli"), "config_folder": str(host.installation.etc)}


def _toml_table(header: str, values: Mapping[str, object]) -> list[str]:
    return [header, *(f"{key} = {_toml_value(value)}" for key, value in values.items())]


def _toml_value(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


def environment(lab: LabFolder, configuration: LabConfiguration) -> Mapping[str, str]:
    """Return the environment variables that make AWS clients and hsmctl use the lab."""
    return {
        "AWS_ENDPOINT_URL": configuration.endpoint_url,
        "AWS_REGION": REGION,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_ACCESS_KEY_ID": configuration.access_key_id,
        "AWS_SECRET_ACCESS_KEY": configuration.secret_access_key,
        "HSMCTL_LAB_HOME": str(lab.path),
        "HSMCTL_CONTEXT": "lab",
    }
