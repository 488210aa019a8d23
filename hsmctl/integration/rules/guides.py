"""The set-up instructions for products that hsmctl does not configure itself.

`GUIDES` has a function for each product, which yields the steps that `integration guide` prints, with the values of a
cluster filled in. The steps follow the CloudHSM user guide (page ksp-library) and Vault's documentation.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from hsmctl.base.command import SAME_CLUSTER, Blank, Command

_WINDOWS_CLIENT_FOLDER = r"C:\Program Files\Amazon\CloudHSM"
_PROVIDER = "CloudHSM Key Storage Provider"


@dataclass(frozen=True, slots=True, kw_only=True)
class GuideValues:
    """The values that are filled into a guide."""

    addresses: tuple[str, ...] = ()
    """The IP addresses of the cluster's active HSMs."""
    customer_ca: str = ""
    """The path of the customer CA's certificate; empty if the context has none."""
    crypto_user: str = ""
    subject: str = ""
    """The subject of the certificate to request; empty for an example."""
    key: str = ""
    """The label of the product's key; empty for the default."""
    token_label: str = ""


@dataclass(frozen=True, slots=True)
class GuideStep:
    """One instruction: a sentence in `says`, and in `lines` the commands or file content that go with it."""

    says: str
    lines: tuple[str, ...] = ()


def vault_labels(key: str) -> tuple[str, str]:
    """Return the labels of Vault's seal key and of its HMAC key."""
    return key or "vault-seal", f"{key or 'vault-seal'}-hmac"


def _windows_client_steps(values: GuideValues, *, service: bool) -> Iterator[GuideStep]:
    """Yield the steps that install and configure CloudHSM's Key Storage Provider on Windows.

    Args:
        service: Whether the product runs as SYSTEM, rather than as the user who is logged in.
    """
    yield GuideStep("Install AWSCloudHSMKSP (Client SDK 5) on Windows Server 2016 or later.")
    yield GuideStep(
        f"Copy {values.customer_ca or 'the certificate of the customer CA'} to this file:",
        (r"C:\ProgramData\Amazon\CloudHSM\customerCA.crt",),
    )
    yield GuideStep(
        "Configure the HSMs in an administrator command prompt:",
        (rf'"{_WINDOWS_CLIENT_FOLDER}\bin\configure-ksp.exe" -a {" ".join(values.addresses)}',),
    )
    tool = (
        rf'"{_WINDOWS_CLIENT_FOLDER}\tools\set_cloudhsm_credentials.exe" '
        rf"--username {values.crypto_user} --password PASSWORD"
    )
    if service:
        yield GuideStep(
            "Store the credentials for SYSTEM, the account that runs the service:", (f"psexec.exe -s {tool}",)
        )
    else:
        yield GuideStep("Store the credentials, as the Windows user who signs:", (tool,))


def _certreq_steps(subject: str, key_usage: str, extended_usage_oid: str) -> Iterator[GuideStep]:
    """Yield the steps that create a key on the HSM with certreq and install its certificate."""
    quoted = subject.replace('"', '""')
    request = (
        *("[Version]", 'Signature = "$Windows NT$"', "[NewRequest]", f'Subject = "{quoted}"'),
        *("HashAlgorithm = SHA256", "KeyAlgorithm = RSA", "KeyLength = 3072", f'ProviderName = "{_PROVIDER}"'),
        *(f"KeyUsage = {key_usage}", "MachineKeySet = True", "Exportable = False"),
        *("[EnhancedKeyUsageExtension]", f"OID = {extended_usage_oid}"),
    )
    yield GuideStep("Write request.inf:", request)
    yield GuideStep("Create the key in the HSM, and its request:", ("certreq -new request.inf request.csr",))
    yield GuideStep("Have your CA sign request.csr, and install the certificate:", ("certreq -accept signed.crt",))


def _iis_steps(values: GuideValues) -> Iterator[GuideStep]:
    yield from _windows_client_steps(values, service=True)
    yield from _certreq_steps(values.subject or "CN=www.example.com", "0xf0", "1.3.6.1.5.5.7.3.1")
    yield GuideStep("Add an https binding with this certificate to the site. If that fails, restart the server.")


def _adcs_steps(values: GuideValues) -> Iterator[GuideStep]:
    yield from _windows_client_steps(values, service=True)
    yield GuideStep("Add the role Active Directory Certificate Services, with the service Certification Authority.")
    yield GuideStep("Configure it with a new private key and this cryptographic provider:", (f"RSA#{_PROVIDER}",))
    yield GuideStep(
        "Before it issues a certificate, check that every HSM has its key:",
        (Command("sync check", cluster=SAME_CLUSTER),),
    )


def _signtool_steps(values: GuideValues) -> Iterator[GuideStep]:
    yield from _windows_client_steps(values, service=False)
    yield from _certreq_steps(values.subject or "CN=Example", '"CERT_DIGITAL_SIGNATURE_KEY_USAGE"', "1.3.6.1.5.5.7.3.3")
    yield GuideStep(
        "Sign and verify with the 64-bit SignTool; THUMBPRINT is that of the certificate:",
        ("signtool.exe sign /v /fd sha256 /sha1 THUMBPRINT /sm FILE", "signtool.exe verify /v /pa FILE"),
    )


def _vault_steps(values: GuideValues) -> Iterator[GuideStep]:
    key, hmac = vault_labels(values.key)
    seal = {
        "lib": "/opt/cloudhsm/lib/libcloudhsm_pkcs11.so",
        "token_label": values.token_label or "LABEL, as " + Command("token list", cluster=SAME_CLUSTER) + " shows it",
        "key_label": key,
        "hmac_key_label": hmac,
        "mechanism": "0x1085",
        "generate_key": "true",
        "force_rw_session": "true",
    }
    yield GuideStep(
        "On every node of Vault Enterprise with HSM support, install cloudhsm-pkcs11, and configure it:",
        (
            Command("client configure", Blank("HOST"), cluster=SAME_CLUSTER),
            Command("client install-ca", Blank("HOST"), cluster=SAME_CLUSTER),
        ),
    )
    yield GuideStep(
        "Add the seal. CloudHSM needs read/write sessions, and AES-CBC because it makes its own IV for AES-GCM:",
        ('seal "pkcs11" {', *(f'  {name} = "' + value + '"' for name, value in seal.items()), "}"),
    )
    yield GuideStep(
        "Put the PIN into an EnvironmentFile of the service, with owner root and mode 0600:",
        (f"VAULT_HSM_PIN={values.crypto_user}:PASSWORD",),
    )
    yield GuideStep(
        "Start a new Vault, which creates the keys; one with data needs a seal migration:", ("vault operator init",)
    )
    yield GuideStep(
        "Vault needs the HSMs all the time. Never delete a seal key, not even an old one: Vault would be lost."
    )


def _sqlserver_steps(_: GuideValues) -> Iterator[GuideStep]:
    yield GuideStep("SQL Server cannot use CloudHSM for TDE: it needs an EKM provider, and AWS ships none.")
    yield GuideStep(
        "Instead, encrypt its EBS volumes or its RDS storage with a KMS key of a key store in the cluster:",
        ("hsmctl kms store create --help",),
    )
    yield GuideStep(
        "Or use the EKM provider of Vault Enterprise, and seal Vault with the cluster:",
        (Command("integration guide", "vault", cluster=SAME_CLUSTER),),
    )


GUIDES: Mapping[str, Callable[[GuideValues], Iterator[GuideStep]]] = {
    "iis": _iis_steps,
    "adcs": _adcs_steps,
    "signtool": _signtool_steps,
    "vault": _vault_steps,
    "sqlserver": _sqlserver_steps,
}
