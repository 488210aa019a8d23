"""Runs the steps of an integration that work on the HSM. Each can be repeated."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path

from hsmctl.base.errors import Conflict
from hsmctl.base.output_files import write_output
from hsmctl.change.rules.operation import StepResults
from hsmctl.cluster.output_kinds import CSR_FILE
from hsmctl.integration.rules.integration import Integration, ServiceKey
from hsmctl.integration.rules.steps import IntegrationAction
from hsmctl.integration.service_keys import SECONDS, ServiceKeys, find_replicas, name_of
from hsmctl.key.rules.change_steps import KeyAction
from hsmctl.key.rules.issuing import CertificateOrder
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import CLASS_NUMBERS, ObjectClass
from hsmctl.token.rules.key_data import Imported, Subject
from hsmctl.token.rules.key_name import KeyName

REQUEST_FILE = replace(CSR_FILE, mode=0o644, makes_folder=True, failure=Conflict)


@dataclass(frozen=True, slots=True)
class ServiceKeyStep:
    """One step for one key."""

    hsm: ServiceKeys
    integration: Integration
    inputs: Mapping[str, str]

    def create(self) -> StepResults:
        """Create the key, unless an interrupted run has."""
        if self._key.identity not in self.hsm.listed:
            self.hsm.generate(self._key)
        return {}

    def request(self) -> StepResults:
        """Write a certificate signing request on this machine."""
        path = Path(self.inputs["path"])
        write_output(path, REQUEST_FILE, self._request())
        return {f"{self._key.kind}_csr": str(path)}

    def issue(self) -> StepResults:
        """Issue the certificate. The key of a CA is used as the crypto user of the context."""
        from hsmctl.key.certificates import CertificateIssuer

        hsm, inputs, days = self.hsm, self.inputs, int(self.inputs["days"])
        if "ca_key" in inputs:
            pem = (
                hsm.services.use(CertificateIssuer)
                .issue(
                    find_replicas(hsm.services, "", inputs["ca_token"]) if inputs["ca_token"] else hsm.replicas,
                    KeyName.parse(inputs["ca_key"]),
                    self._request(),
                    CertificateOrder(days=days),
                    ca_file=inputs["ca_certificate"].encode(),
                    seconds=SECONDS,
                )
                .chain
            )
        else:
            name = name_of(self._key)
            pem = hsm.certificates.self_signed(
                hsm.replicas, name, self._subject, "sha256", days, ca=False, seconds=SECONDS
            )
        return {f"{self._key.kind}.crt": pem.decode()}

    def store(self) -> StepResults:
        """Store the certificate and its issuers on the token."""
        store_certificates(self.hsm, self._key)
        return {}

    def _request(self) -> bytes:
        hsm = self.hsm
        return hsm.certificates.request(hsm.replicas, name_of(self._key), self._subject, "sha256", seconds=SECONDS)

    @property
    def _key(self) -> ServiceKey:
        return next(key for key in self.integration.keys if key.label == self.inputs["key"])

    @property
    def _subject(self) -> Subject:
        return Subject(self.inputs["subject"], self.integration.server_names)


KEY_STEPS: Mapping[str, Callable[[ServiceKeyStep], StepResults]] = {
    KeyAction.MAKE_KEY: ServiceKeyStep.create,
    IntegrationAction.REQUEST_CERTIFICATE: ServiceKeyStep.request,
    IntegrationAction.ISSUE_CERTIFICATE: ServiceKeyStep.issue,
    IntegrationAction.STORE_CERTIFICATE: ServiceKeyStep.store,
}


def store_certificates(hsm: ServiceKeys, key: ServiceKey) -> None:
    """SunPKCS11 shows a key only if exactly one certificate has its id, and looks for the issuers on the token too."""
    from hsmctl.key.io.key_files import KeyFormats

    own, *issuers = KeyFormats().certificates(key.certificate.encode())
    with hsm.door.opened(hsm.replicas, SECONDS) as (_, token):
        for issuer in issuers:
            digest = sha256(bytes(issuer.template["value"])).digest()[:8]
            _replace(token, issuer, f"issuer-{digest.hex()}".encode(), digest)
        _replace(token, own, key.identity.label, key.identity.key_id)


def _replace(token: Token, certificate: Imported, label: bytes, key_id: bytes) -> None:
    names: dict[str, bytes | int] = {"class": CLASS_NUMBERS[ObjectClass.CERTIFICATE], "label": label, "id": key_id}
    stored = token.objects.find(names)
    if [token.objects.values(each).get("value") for each in stored] != [certificate.template["value"]]:
        for each in stored:
            token.objects.destroy(each)
        token.objects.create({**certificate.template, **names, "token": True, "private": False})
