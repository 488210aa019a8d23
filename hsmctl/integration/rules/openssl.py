"""Generates the files and variables with which the OpenSSL of NGINX, Apache or HAProxy uses keys on an HSM.

The server gets its own openssl.cnf, which activates the library. In place of a private key file it gets a PKCS#11 URI,
or a reference file: PEM that only points to the key on the HSM. `files.py` adds the result to the files that
`integration apply` writes on the host.
"""

import base64
from collections.abc import Iterator, Mapping
from textwrap import wrap
from urllib.parse import quote

from hsmctl.integration.rules.file_parts import KEY_REFERENCE_TOPIC, OwnFile, lines
from hsmctl.integration.rules.integration import BY_REFERENCE, HsmLibrary, Integration, Product, ServiceKey
from hsmctl.integration.rules.plain_text import openssl_value


def openssl_variables(integration: Integration, pin: str) -> Mapping[str, str]:
    """Return the server's environment variables: the PIN for AWS's libraries, and the path of openssl.cnf."""
    variables = {"CLOUDHSM_PIN": pin} if integration.library in BY_REFERENCE else {}
    return variables | ({"OPENSSL_CONF": integration.path("openssl.cnf")} if _activation_lines(integration) else {})


def openssl_parts(integration: Integration, references: Mapping[str, str]) -> Iterator[OwnFile]:
    """Yield the server's openssl.cnf, if it needs one, and a reference file for each key.

    The system's configuration is included but never changed, or else every program would use the HSM.

    For AWS's provider and engine (`BY_REFERENCE`), cloudhsm-cli generates the reference file, so it is not `derived`: a
    check cannot compute its content.

    Args:
        references: The reference files from cloudhsm-cli, by key type, such as `rsa`. Only AWS's libraries use them.
    """
    if activation := _activation_lines(integration):
        # Extend the section that the system's configuration (`openssl_file`) names in `openssl_conf`, if any.
        section = integration.openssl_section or "openssl_init"
        included = integration.openssl_file and f".include {openssl_value(integration.openssl_file)}"
        content = lines(f"openssl_conf = {section}", included, f"[{section}]", *activation)
        yield OwnFile(path=integration.path("openssl.cnf"), topic="OpenSSL", content=content)
    derived = integration.library not in BY_REFERENCE
    for key in integration.keys if integration.library is not HsmLibrary.PKCS11_ENGINE else ():
        content = _uri_pem(_key_uri(integration, key)) if derived else references.get(key.kind, "")
        if integration.product is Product.HAPROXY:
            content = key.certificate + content
        path = key_source(integration, key)
        yield OwnFile(path=path, topic=KEY_REFERENCE_TOPIC, content=content, mode=0o400, derived=derived)


def key_source(integration: Integration, key: ServiceKey) -> str:
    """Return what the server's configuration names as its key: a PKCS#11 URI, or the path of a reference file."""
    if integration.library is HsmLibrary.PKCS11_ENGINE:
        return f"{_key_uri(integration, key)}?pin-source=file:{integration.path('pin')}"
    return integration.path(f"{key.kind}-reference.pem")


def _activation_lines(integration: Integration) -> tuple[str, ...]:
    """Return the lines of openssl.cnf that activate the library; none if the server activates it itself.

    HAProxy loads AWS's provider through `ssl-provider` in its own configuration, and AWS's engine gets no lines with
    any server.

    The quirks tell pkcs11-provider not to shut the module down at exit, and not to save or restore the state of
    operations. `init = 0` keeps OpenSSL from initializing the engine while it reads the configuration.
    """
    match integration.library:
        case HsmLibrary.CLOUDHSM_PROVIDER if integration.product is not Product.HAPROXY:
            return _provider_lines("cloudhsm")
        case HsmLibrary.PKCS11_PROVIDER:
            return (
                *_provider_lines("pkcs11"),
                f"pkcs11-module-path = {openssl_value(integration.module)}",
                f"pkcs11-module-token-pin = file:{integration.path('pin')}",
                "pkcs11-module-quirks = no-deinit no-operation-state",
            )
        case HsmLibrary.PKCS11_ENGINE:
            sections = ("engines = engine_sect", "[engine_sect]", "pkcs11 = pkcs11_engine", "[pkcs11_engine]")
            return *sections, f"MODULE_PATH = {openssl_value(integration.module)}", "init = 0"
        case _:
            return ()


def _provider_lines(name: str) -> tuple[str, ...]:
    listed = ("providers = provider_sect", "[provider_sect]", "default = default_sect", f"{name} = {name}_sect")
    return *listed, "[default_sect]", "activate = 1", f"[{name}_sect]", "activate = 1"


def _key_uri(integration: Integration, key: ServiceKey) -> str:
    """Return the key's PKCS#11 URI, percent-encoding every character that a server could interpret."""
    attributes = {
        "token": quote(integration.token_label, safe=""),
        "slot-id": "" if integration.token_slot is None else str(integration.token_slot),
        "id": "".join(f"%{byte:02X}" for byte in key.identity.key_id),
        "object": quote(key.label, safe=""),
        "type": "private",
    }
    return "pkcs11:" + ";".join(f"{name}={value}" for name, value in attributes.items() if value)


def _uri_pem(uri: str) -> str:
    """Wrap a URI in the PEM format that pkcs11-provider accepts wherever a program reads a key file."""
    from asn1crypto import core

    members = [core.VisibleString("PKCS#11 Provider URI v1.0"), core.UTF8String(uri)]
    encoded = core.SequenceOf(members, spec=core.Any).dump()
    body = wrap(base64.b64encode(encoded).decode(), 64)
    return lines("-----BEGIN PKCS#11 PROVIDER URI-----", *body, "-----END PKCS#11 PROVIDER URI-----")
