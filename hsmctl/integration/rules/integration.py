"""An integration: one server or program on a client host, and the keys of an HSM that it uses.

Its record is stored on that host, so every operator sees the same. All its files are derived from the record.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from enum import StrEnum
from typing import Any

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.documents import json_document, reading_fault
from hsmctl.base.errors import Conflict
from hsmctl.token.rules.key import Identity, ObjectClass

FOLDER = "/etc/hsmctl/integrations"
RECORD = "integration.json"
LAB_TOKENS = "/var/lib/hsmctl"
"""Where the lab puts its copies of keys: the users of services cannot enter the lab's own folder."""
NAME = re.compile(r"(?!.*--)[a-z0-9][a-z0-9_-]{0,31}")
"""Names stand in XML comments, which do not allow two dashes in a row."""
_FORMAT = 1


class Product(StrEnum):
    """What uses the keys."""

    NGINX = "nginx"
    APACHE = "apache"
    HAPROXY = "haproxy"
    TOMCAT = "tomcat"
    JAVA = "java"
    PKCS11 = "pkcs11"
    ORACLE = "oracle"


OPENSSL_SERVERS = (Product.NGINX, Product.APACHE, Product.HAPROXY)
"""They start as root, read their keys, and then run workers as another user."""
SERVERS = (*OPENSSL_SERVERS, Product.TOMCAT)
CERTIFIED = (*SERVERS, Product.JAVA)
"""The products whose keys need a certificate."""


class HsmLibrary(StrEnum):
    """What connects a product to the HSM."""

    CLOUDHSM_PROVIDER = "cloudhsm-provider"
    CLOUDHSM_ENGINE = "cloudhsm-engine"
    CLOUDHSM_JCE = "cloudhsm-jce"
    PKCS11_PROVIDER = "pkcs11-provider"
    PKCS11_ENGINE = "pkcs11-engine"
    SUNPKCS11 = "sunpkcs11"
    PKCS11 = "pkcs11"


BY_REFERENCE = (HsmLibrary.CLOUDHSM_PROVIDER, HsmLibrary.CLOUDHSM_ENGINE)
"""The libraries that find a key by a reference PEM file of cloudhsm-cli."""
ENGINES = {HsmLibrary.CLOUDHSM_ENGINE: "cloudhsm", HsmLibrary.PKCS11_ENGINE: "pkcs11"}
"""OpenSSL's id of each engine."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceKey:
    """A key that an integration uses."""

    label: str
    key_id: str
    """CKA_ID in hex."""
    algorithm: str
    """Such as RSA-2048 or EC P-256."""
    object_class: str = ObjectClass.PRIVATE
    certificate: str = ""
    """Its certificate, followed by those of its issuers, PEM."""
    root: str = ""
    """The root that was given with them, PEM; it is not sent to clients."""

    @property
    def identity(self) -> Identity:
        """Its identity on a token."""
        return Identity(ObjectClass(self.object_class), bytes.fromhex(self.key_id), self.label.encode())

    @property
    def kind(self) -> str:
        """The type without the size, such as rsa or ec."""
        return re.split("[- ]", self.algorithm)[0].lower()


@dataclass(frozen=True, slots=True, kw_only=True)
class Integration:
    """The record of an integration. It holds no secret."""

    name: str
    host: str
    product: Product
    library: HsmLibrary = HsmLibrary.PKCS11
    cluster_id: str = ""
    token: str = ""
    """The token's name in the context; empty for a cluster of the lab."""
    crypto_user: str = ""
    keys: tuple[ServiceKey, ...] = ()
    listen: str = ""
    """PORT or ADDRESS:PORT."""
    shares_port: bool = False
    """Whether Apache has a line `Listen` for the port that is not hsmctl's."""
    opens_port: bool = False
    """Whether Apache has mod_ssl loaded and yet no line `Listen` for port 443."""
    server_names: tuple[str, ...] = ()
    upstream: str = ""
    user: str = ""
    """The account on the host that the service runs as."""
    unit: str = ""
    """The name of the service; empty for a program that people start."""
    systemd: bool = True
    started: bool = False
    """Whether the service was stopped before the integration was made."""
    home: str = ""
    """The product's configuration folder, or ORACLE_HOME."""
    module: str = ""
    """The file of the library that talks to the HSM."""
    token_label: str = ""
    token_slot: int | None = None
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Environment variables for the lab's module. Earlier versions also recorded those of a token here."""
    token_variables: tuple[str, ...] = ()
    """The names of the token's environment variables."""
    openssl_file: str = ""
    """The system's OpenSSL configuration."""
    openssl_section: str = ""
    """The first section of that file."""
    java_providers: int = 0
    """How many security providers the host's Java has."""

    def __str__(self) -> str:
        return f"{self.name} on {self.host}"

    def path(self, file: str = "") -> str:
        """The integration's folder on the host, or a file in it."""
        return f"{FOLDER}/{self.name}/{file}".rstrip("/")

    def command(self, verb: str) -> Command:
        """A command of hsmctl for this integration."""
        return Command(f"integration {verb}", self.name, cluster=None, options={"--host": self.host})

    @property
    def on_cloudhsm(self) -> bool:
        """Whether the keys are in a cluster of AWS."""
        return bool(self.cluster_id and self.token)

    @property
    def lab_folder(self) -> str:
        """The folder of its copy of the lab's keys; empty if it has none."""
        if self.token or self.product is Product.ORACLE:
            return ""
        return f"{LAB_TOKENS}/{self.name}"

    @property
    def address(self) -> str:
        """The address that it listens on; empty for all."""
        return self.listen.rpartition(":")[0]

    @property
    def port(self) -> str:
        """The port that it listens on."""
        return self.listen.rpartition(":")[2]


def record_of(integration: Integration) -> str:
    """The record as JSON, without the values of a token's variables."""
    variables = {} if integration.token else integration.variables
    return json.dumps({"format": _FORMAT, **asdict(integration), "variables": variables}, indent=1) + "\n"


def parse_record(text: str, where: str = "the plan") -> Integration:
    """Read a record; members of later versions are ignored."""
    try:
        raw = json_document(text)
        if raw["format"] != _FORMAT:
            raise Conflict(f"cannot read {where}", "it was written by a newer hsmctl", "update hsmctl")
        return _integration(raw)
    except (KeyError, TypeError, ValueError) as error:
        hint = (
            "restore the file; or delete it and run "
            + Command("integration apply", Blank("NAME"), cluster=SAME_CLUSTER)
            + " with all options"
        )
        raise Conflict(
            f"cannot read {where}", f"it is not an integration record: {reading_fault(error)}", hint
        ) from error


def _integration(raw: Mapping[str, Any]) -> Integration:
    keys = tuple(ServiceKey(**_members(ServiceKey, each)) for each in raw["keys"])
    if not NAME.fullmatch(raw["name"]) or not all(key.identity.label for key in keys):
        raise ValueError("its name or the label of a key is invalid")
    converted = {
        "product": Product(raw["product"]),
        "library": HsmLibrary(raw["library"]),
        "keys": keys,
        "server_names": tuple(map(str, raw["server_names"])),
        "variables": {name: str(value) for name, value in dict(raw["variables"]).items()},
        "token_variables": tuple(map(str, raw.get("token_variables", raw["variables"] if raw.get("token") else ()))),
    }
    return Integration(**_members(Integration, raw) | converted)


def _members(kind: type[Integration | ServiceKey], raw: Mapping[str, Any]) -> dict[str, Any]:
    """The members that are fields of a class; raises ValueError if a text or a number is something else."""
    known = [each for each in fields(kind) if each.name in raw]
    for each in known:
        if each.type in ("str", "int") and type(raw[each.name]).__name__ != each.type:
            raise ValueError(f"the field '{each.name}' has an invalid value")
    return {each.name: raw[each.name] for each in known}
