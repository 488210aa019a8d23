"""Defines an integration: one server or program on a client host, and the HSM keys that it uses.

Its settings, the record, are stored as JSON on that host, so that every operator sees the same state. All its other
files are derived from the record. A service that uses a lab cluster gets its own SoftHSM copy of the keys.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from typing import Any

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict
from hsmctl.base.typed_json import StoredForm, read_as, read_member
from hsmctl.token.rules.key import Identity, ObjectClass

FOLDER = "/etc/hsmctl/integrations"
RECORD = "integration.json"
LOCAL_FILES = "local*.conf"
"""The operator's own files in an integration's folder, which the site of NGINX or Apache includes."""
LAB_TOKENS = "/var/lib/hsmctl"
"""The folder for the copies of the lab's keys, because service users cannot enter the lab's own folder."""
NAME = re.compile(r"(?!.*--)[a-z0-9][a-z0-9_-]{0,31}")
"""The valid names of integrations. They appear in XML comments, which do not allow two dashes in a row."""
_FORMAT = 1


class Product(StrEnum):
    """The kind of server or program that uses the keys."""

    NGINX = "nginx"
    APACHE = "apache"
    HAPROXY = "haproxy"
    TOMCAT = "tomcat"
    JAVA = "java"
    PKCS11 = "pkcs11"
    ORACLE = "oracle"


OPENSSL_SERVERS = (Product.NGINX, Product.APACHE, Product.HAPROXY)
"""The servers that use OpenSSL. They start as root, load their keys, and then run workers as another user."""
SERVERS = (*OPENSSL_SERVERS, Product.TOMCAT)
CERTIFIED = (*SERVERS, Product.JAVA)
"""The products whose keys need a certificate."""


class HsmLibrary(StrEnum):
    """The provider, engine or module that connects a product to the HSM."""

    CLOUDHSM_PROVIDER = "cloudhsm-provider"
    CLOUDHSM_ENGINE = "cloudhsm-engine"
    CLOUDHSM_JCE = "cloudhsm-jce"
    PKCS11_PROVIDER = "pkcs11-provider"
    PKCS11_ENGINE = "pkcs11-engine"
    SUNPKCS11 = "sunpkcs11"
    PKCS11 = "pkcs11"


BY_REFERENCE = (HsmLibrary.CLOUDHSM_PROVIDER, HsmLibrary.CLOUDHSM_ENGINE)
"""The libraries that find a key through a reference PEM file, which cloudhsm-cli generates."""
ENGINES = {HsmLibrary.CLOUDHSM_ENGINE: "cloudhsm", HsmLibrary.PKCS11_ENGINE: "pkcs11"}
"""OpenSSL's id of each engine."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceKey:
    """A key that an integration uses."""

    label: str
    key_id: str
    """CKA_ID in hex."""
    algorithm: str
    """The type and size of the key, such as RSA-2048 or EC P-256."""
    object_class: str = ObjectClass.PRIVATE
    certificate: str = ""
    """The key's certificate, followed by those of its issuers, as PEM."""
    root: str = ""
    """The root certificate, as PEM, if one was supplied. It is not sent to clients."""

    @property
    def identity(self) -> Identity:
        """The class, id and label that identify the key on a token."""
        return Identity(ObjectClass(self.object_class), bytes.fromhex(self.key_id), self.label.encode())

    @property
    def kind(self) -> str:
        """The type without the size, such as rsa or ec."""
        return re.split("[- ]", self.algorithm)[0].lower()


@dataclass(frozen=True, slots=True, kw_only=True)
class Integration:
    """The settings of an integration, as its record stores them. They include no secret."""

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
    """Whether Apache already has a `Listen` directive for the port, so that hsmctl writes none."""
    opens_port: bool = False
    """Whether no `Listen` directive of Apache opens the port. hsmctl then writes its own for port 443 even if mod_ssl
    is loaded, which normally brings one along."""
    server_names: tuple[str, ...] = ()
    upstream: str = ""
    """The HOST:PORT to which the site forwards requests; empty if it only answers with status 204."""
    includes_local: bool = False
    """Whether the site includes the `LOCAL_FILES`; those of earlier releases do not."""
    user: str = ""
    """The account on the host that the service runs as."""
    unit: str = ""
    """The name of the service; empty for a program that people start."""
    systemd: bool = True
    started: bool = False
    """Whether hsmctl started the service, which was stopped before the integration was created."""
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
    """The path of the system's OpenSSL configuration."""
    openssl_section: str = ""
    """The section that `openssl_conf` names in that file."""
    java_providers: int = 0
    """How many security providers the host's Java has."""

    def __str__(self) -> str:
        return f"{self.name} on {self.host}"

    def path(self, file: str = "") -> str:
        """Return the path of a file in the integration's folder on the host, or without `file` that of the folder."""
        return f"{FOLDER}/{self.name}/{file}".rstrip("/")

    def command(self, verb: str) -> Command:
        """Return the command `hsmctl integration VERB` for this integration, to suggest as a fix."""
        return Command(f"integration {verb}", self.name, cluster=None, options={"--host": self.host})

    @property
    def on_cloudhsm(self) -> bool:
        """Whether the keys are in a real CloudHSM cluster, rather than in the lab or on another token."""
        return bool(self.cluster_id and self.token)

    @property
    def lab_folder(self) -> str:
        """The folder with the service's copy of the lab's keys; empty if it has no such copy."""
        if self.token or self.product is Product.ORACLE:
            return ""
        return f"{LAB_TOKENS}/{self.name}"

    @property
    def address(self) -> str:
        """The address that the server listens on; empty for all addresses."""
        return self.listen.rpartition(":")[0]

    @property
    def port(self) -> str:
        """The port that the server listens on."""
        return self.listen.rpartition(":")[2]


_FORM = StoredForm(Integration, required=["library", "keys", "server_names", "variables"])


def format_record(integration: Integration) -> str:
    """Return the record as JSON text. The values of a token's variables are left out, as they can be secret."""
    variables = {} if integration.token else integration.variables
    return json.dumps({"format": _FORMAT, **asdict(integration), "variables": variables}, indent=1) + "\n"


def parse_record(text: str, where: str = "the plan") -> Integration:
    """Parse the JSON of a record, ignoring fields that later versions add.

    Raises Conflict if the record is damaged or has a newer format.

    Args:
        where: Where the text comes from, for the error message.
    """
    try:
        raw = json_document(text)
        if read_member(raw, "format", object) != _FORMAT:
            raise Conflict(f"cannot read {where}", "it was written by a newer hsmctl", "update hsmctl")
        return _integration_from_json(raw)
    except ValueError as error:
        hint = (
            "restore the file; or delete it and run "
            + Command("integration apply", Blank("NAME"), cluster=SAME_CLUSTER)
            + " with all options"
        )
        raise Conflict(f"cannot read {where}", f"it is not an integration record: {error}", hint) from error


def _integration_from_json(raw: Mapping[str, Any]) -> Integration:
    integration = read_as(Integration, raw, _FORM)
    if not NAME.fullmatch(integration.name) or not all(key.identity.label for key in integration.keys):
        raise ValueError("its name or the label of a key is invalid")
    if integration.token and "token_variables" not in raw:  # by an earlier release
        return replace(integration, token_variables=tuple(integration.variables))
    return integration
