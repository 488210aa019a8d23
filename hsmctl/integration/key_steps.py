"""Chooses the keys of an integration, and plans and runs the steps that create keys and certificates.

In a plan, an empty `ServiceKey.certificate` means that a step will issue or request it.
"""

from __future__ import annotations

import re
import secrets
import ssl
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import timedelta
from pathlib import Path

from hsmctl.base.errors import AlreadyExists, Conflict, UsageError
from hsmctl.base.findings import FindingLevel
from hsmctl.base.output_files import check_outputs, write_output
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Precondition, Step
from hsmctl.cluster.output_kinds import CSR_FILE
from hsmctl.connection import Connection
from hsmctl.integration.io.certificates import (
    attach_chain,
    certificates_in,
    chain_finding,
    complete_chain,
    purpose_findings,
    read_certificates,
    root_of,
    with_known_root,
)
from hsmctl.integration.io.renewals import ServiceRenewal, predecessor
from hsmctl.integration.rules.finding import required
from hsmctl.integration.rules.integration import CERTIFIED, HsmLibrary, Integration, Product, ServiceKey
from hsmctl.integration.rules.key_checks import ServiceCertificate, certificate_finding, signing_finding
from hsmctl.integration.rules.libraries import check_algorithm
from hsmctl.integration.rules.options import KEY_TYPES, IntegrationOptions, check_form
from hsmctl.integration.rules.steps import IntegrationAction
from hsmctl.integration.service_keys import ServiceKeys, name_of
from hsmctl.key.changing.renew import is_saved_certificate
from hsmctl.key.io.alternative_names import alternative_names
from hsmctl.key.io.chains import is_root
from hsmctl.key.io.continuity import Break, BreakKind, renewal_checks
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.namesakes import new_namesakes
from hsmctl.key.io.subjects import parse_subject
from hsmctl.key.rules.change_steps import KeyAction
from hsmctl.key.rules.issuing import CertificateOrder
from hsmctl.key.using.certificate_issuer import CertificateIssuer
from hsmctl.key.using.certificates import KeyCertificates
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.key_data import CertificateSubject
from hsmctl.token.rules.key_name import KeyName, choose

_DEFAULT_DAYS = 90
_REQUEST_FILE = replace(CSR_FILE, mode=0o644, makes_folder=True, failure=Conflict)


@dataclass(frozen=True, kw_only=True)
class ServiceKeyInputs(Inputs):
    """The stored inputs of a step that works on one key."""

    key: str
    """The label of the key."""


@dataclass(frozen=True, kw_only=True)
class ServiceCertificateInputs(ServiceKeyInputs):
    """The stored inputs of a step that requests or issues a certificate. Without `ca_key` it is self-signed."""

    subject: str
    days: int
    path: str | None = None
    """The local file to which the certificate signing request is written."""
    ca_key: str | None = None
    ca_token: str | None = None
    """The cluster or token that holds the CA's key; empty if it is where the service's keys are."""
    ca_certificate: str | None = None
    """The CA's certificate, followed by any others, as PEM."""


@dataclass(frozen=True, slots=True)
class KeyPlanner:
    """Plans the keys and certificates that the options of `integration apply` ask for."""

    connection: Connection
    hsm: ServiceKeys
    """The keys that the service's crypto user has on the HSM. Its `listed` maps the identity (class, id and label) of
    each key that was found to that key. A key of the integration that is not in `listed` has yet to be created. Its
    `replicas` are the token, or each HSM of an emulated cluster."""
    options: IntegrationOptions
    before: Integration | None
    """The installed integration, whose certificates supply the options that are left out."""
    served_pem: str = ""
    """What the certificate files of that integration hold."""
    _ca_chains: dict[str, str] = field(default_factory=dict)
    """The result of `_ca_certificate` by the CA's key, which saves searches of the token."""

    def choose_keys(self, integration: Integration) -> Integration:
        """Return the integration with the keys of `--key` and `--generate`, or else with the keys that it has.

        A key whose certificate is still to be made has an empty one. Raises UsageError if the options name no key, or
        keys that cannot be combined. Raises Conflict if a key is missing or unusable, or if the certificates belong to
        another key.
        """
        named_keys = [self._find_key(integration, name) for name in self.options.keys]
        keys = [*named_keys, *(self._new_or_existing_key(integration, kind) for kind in self.options.generate)]
        keys = keys or [self._require_listed_key(key) for key in integration.keys]
        for key in keys:
            check_form("key label", key.label)
            check_algorithm(integration.library, key.label, key.algorithm)
        if integration.product in CERTIFIED:
            _check_key_combination(integration, keys)
            keys = [self._choose_certificate(integration, key) for key in keys]
        return replace(integration, keys=tuple(keys))

    def preconditions(self, integration: Integration) -> Iterator[Precondition]:
        """Yield the checks that each existing key can sign and has a valid certificate and chain."""
        now = self.connection.clock.now()
        for key in (candidate for candidate in integration.keys if candidate.identity in self.hsm.listed):
            if integration.product in CERTIFIED:
                yield required(
                    f"{key.label} can sign", f"cannot use {key.label}", [signing_finding(self.hsm.listed[key.identity])]
                )
            if key.certificate:
                leaf = read_certificates(key.certificate, f"the record of {integration}")[0]
                leaf_finding = certificate_finding(integration, key, leaf, self.hsm.public_key(key), now)
                yield required(
                    f"{key.label} has a valid certificate", f"{key.label} has no valid certificate", [leaf_finding]
                )
                issuers_finding = chain_finding(integration, key, key.certificate, now)
                renewal = self._renewal(integration, key)
                if renewal and renewal.missing_only_issuer:
                    issuers_finding = replace(issuers_finding, level=FindingLevel.BAD)
                yield required(
                    f"the chain of {key.label} has no invalid certificate",
                    f"the chain of {key.label} is not valid",
                    [issuers_finding],
                )

    def certificate_guards(self, integration: Integration) -> Iterator[Precondition]:
        """Yield the refusals of a new certificate that drops a name or a purpose, or that clients would refuse."""
        source = self.options.certificates
        fix = "ask the CA for a certificate like the installed one"
        if not source.files:
            fix = "give --server-name for each name; for other purposes, use --csr-out FOLDER and then --cert FILE"
        for key in integration.keys:
            if refusals := list(renewal_checks(key.label, self._breaks(integration, key), fix)):
                yield from refusals
            elif source.files and key.certificate:
                for finding in purpose_findings(integration, key, key.certificate, self.connection.clock.now()):
                    yield Precondition.breaking(
                        what=f"the certificate of {key.label} permits a TLS server",
                        problem=f"cannot serve {', '.join(integration.server_names)}",
                        why=finding.says,
                        fix="ask the CA for a server certificate",
                        harmed=[key.label],
                    )

    def _breaks(self, integration: Integration, key: ServiceKey) -> list[Break]:
        """Return what the key's new certificate breaks. Going back to a saved one needs no override."""
        renewal = self._renewal(integration, key)
        breaks = renewal.breaks() if renewal else []
        files = self.options.certificates.files
        if files and all(is_saved_certificate(self.connection.settings, file) for file in files):
            return [found._replace(needs_override=False) for found in breaks]
        return breaks

    def _renewal(self, integration: Integration, key: ServiceKey) -> ServiceRenewal | None:
        """Return the change of a key's certificate; None if no certificate is installed, or none is given or issued."""
        source = self.options.certificates
        if self.before is None or integration.product not in CERTIFIED or not source.chosen:
            return None
        return ServiceRenewal(
            integration=integration,
            key=key,
            before=self.before,
            served_pem=self.served_pem,
            ca_pem=self._ca_certificate(integration) if source.ca_key else "",
            now=self.connection.clock.now(),
        )

    def kept_issuers(self, integration: Integration) -> str:
        """Return the end of the step that writes the chains, which names the issuers taken from the installed ones."""
        source = self.options.certificates
        option = "--ca-cert" if source.ca_key else "--cert"
        files = {option: source.ca_certificate} if source.ca_certificate else source.files
        given = "".join(self._extract_certificates(name, data) for name, data in files.items())
        renewals = filter(None, (self._renewal(integration, key) for key in integration.keys))
        kept = list(dict.fromkeys(name for renewal in renewals for name in renewal.kept_issuers(given)))
        if not kept:
            return ""
        return (
            f"; keep the installed {'issuers' if kept[1:] else 'issuer'} {', '.join(kept)}; "
            f"to leave an issuer out, give the CA's current chain with {option}, and include the root"
        )

    def warnings(self, integration: Integration) -> Iterator[str]:
        """Warn of each chain that lacks an issuer, of what a renewal may break, and of options without effect."""
        source = self.options.certificates
        has_options = source.subject or source.days
        if has_options and not (source.ca_key or source.self_signed):
            yield "--days and --subject have no effect, because no certificate is issued"
        for key in integration.keys:
            renewal = self._renewal(integration, key)
            breaks = [fault for fault in self._breaks(integration, key) if not fault.needs_override]
            if key.certificate:
                finding = chain_finding(integration, key, key.certificate, self.connection.clock.now())
                if finding.level is FindingLevel.WARN:
                    breaks = [fault for fault in breaks if fault.kind is not BreakKind.ROOT]  # it says the same
                    if not (renewal and renewal.missing_only_issuer):  # the refusal says it
                        yield f"{finding.says}; " + finding.fix
            yield from (f"for {key.label}, {fault.says}" for fault in breaks)
            if integration.library is HsmLibrary.SUNPKCS11 and source.chosen:
                yield from self._namesake_warnings(integration, key)

    def _namesake_warnings(self, integration: Integration, key: ServiceKey) -> Iterator[str]:
        """Warn of the CAs that Java can confuse once the key's issuers are stored. Its root is not stored."""
        has_ca_key = self.options.certificates.ca_key
        chain = certificates_in(self._ca_certificate(integration) if has_ca_key else key.certificate)
        if not chain:
            return
        stored = self.hsm.stored_certificates()
        after = [*(member for member in chain if not is_root(member)), *stored]
        if chain[0] not in after:
            return
        installed = certificates_in(predecessor(self.before, key).certificate)[0] if self.before else None
        for namesakes in new_namesakes(chain[0], after, installed, stored):
            yield f"for {key.label}, {namesakes.says}; afterwards, follow " + integration.command("check")

    def steps(self, integration: Integration) -> Iterator[Step]:
        """Yield the steps that create missing keys and certificates, and that store certificates for SunPKCS11.

        Only SunPKCS11, Java's PKCS#11 provider, reads a key's certificate from the token. With `--csr-out` nothing is
        stored, because the plan only writes a request and so has no certificate yet.
        """
        for key in integration.keys:
            inputs = ServiceKeyInputs(key=key.label).stored()
            if key.identity not in self.hsm.listed:
                says = f"create the {key.algorithm} key {key.label} in {integration.cluster_id or integration.token}"
                yield Step(action=KeyAction.MAKE_KEY, says=says, inputs=inputs)
            if integration.product in CERTIFIED and not key.certificate:
                yield self._certificate_step(integration, key)
            if integration.library is HsmLibrary.SUNPKCS11 and not self.options.certificates.csr_folder:
                says = f"store the certificate of {key.label} with the key, replacing any with the same label and id"
                yield Step(action=IntegrationAction.STORE_CERTIFICATE, says=says, inputs=inputs)

    def _find_key(self, integration: Integration, name: str) -> ServiceKey:
        """Find the private key with this name. The generic product `pkcs11` can also use a secret key."""
        # The slice keeps SECRET only for the product `pkcs11`.
        classes = (ObjectClass.PRIVATE, ObjectClass.SECRET)[: 2 if integration.product is Product.PKCS11 else 1]
        listed = list(self.hsm.listed.values())
        key_name = replace(self.hsm.key_name(name), accepts_twin=False)  # a service finds its key by label or id
        return _to_service_key(choose(key_name, listed, classes, self.hsm.replicas[0].name))

    def _require_listed_key(self, key: ServiceKey) -> ServiceKey:
        if key.identity not in self.hsm.listed:
            why = "it was deleted or renamed, or belongs to another crypto user"
            raise Conflict(f"the key {key.label} is missing", why, "--key KEY, or --generate TYPE")
        return key

    def _new_or_existing_key(self, integration: Integration, key_type: str) -> ServiceKey:
        """Return the key for `--generate`: a new one to create, or the one that an earlier run created.

        Reusing the key lets the operator repeat the same command. `key_type` is the option's value, such as `rsa-3072`.
        """
        label = generated_label(integration, key_type)
        if all(identity.label != label.encode() for identity in self.hsm.listed):
            key = ServiceKey(label=label, key_id=secrets.token_hex(8), algorithm=KEY_TYPES[key_type])
            self.hsm.check_label(key)
            return key
        key = self._find_key(integration, label)
        if key.algorithm != KEY_TYPES[key_type]:
            raise AlreadyExists(
                f"label {label} is already in use", f"that key is {key.algorithm}", "name a key with --key"
            )
        return key

    def _choose_certificate(self, integration: Integration, key: ServiceKey) -> ServiceKey:
        """Return the key with the certificate that it is to have; an empty one will be made by a step."""
        source = self.options.certificates
        installed_key = next(
            (current_key for current_key in integration.keys if current_key.identity == key.identity), key
        )
        if source.files:
            return self._attach_certificate_from_files(key)
        if not source.chosen and not installed_key.certificate:
            hint = "--ca-key KEY, --cert FILE, --csr-out FOLDER or --self-signed"
            raise UsageError(f"{key.label} has no certificate", "no certificate source was given", hint)
        if source.ca_key:
            return replace(
                key, certificate="", root=root_of(self._ca_certificate(integration), self.connection.clock.now())
            )
        if source.chosen:
            return replace(key, certificate="", root="")
        return replace(key, certificate=installed_key.certificate, root=installed_key.root)

    def _attach_certificate_from_files(self, key: ServiceKey) -> ServiceKey:
        """Return the key with the matching certificate of `--cert` that expires last, and with its issuers.

        A CA often delivers a renewed certificate alone, so installed issuers are kept where the files lack one.
        """
        files = self.options.certificates.files
        supplied = [
            certificate
            for name, data in files.items()
            for certificate in read_certificates(self._extract_certificates(name, data), name)
        ]
        public_key = self.hsm.public_key(key) if key.identity in self.hsm.listed else ""
        if matching := [certificate for certificate in supplied if certificate.public_key == public_key]:
            longest_valid = max(matching, key=lambda certificate: certificate.not_after)
            issuers = "".join(certificate.pem for certificate in supplied if certificate not in matching)
            installed = self.served_pem + _issuers(self.before)
            key = attach_chain(key, longest_valid.pem, issuers, installed, self.connection.clock.now())
            return with_known_root(key, predecessor(self.before, key)) if self.before else key
        why = f"every certificate in {', '.join(files)} belongs to another key"
        hint = "name that key with --key KEY; or --csr-out FOLDER writes a request for this key"
        raise Conflict(f"no certificate for {key.label}", why, hint)

    def _extract_certificates(self, file_name: str, data: bytes) -> str:
        """Return the certificates in a file's data as PEM, without the private key that it may also hold."""
        try:
            certificates = KeyFormats().certificates(data)
        except UsageError as error:
            raise UsageError(f"{file_name}: {error.what}", error.why, error.hint) from error
        return "".join(ssl.DER_cert_to_PEM_cert(bytes(certificate.template["value"])) for certificate in certificates)

    def _certificate_step(self, integration: Integration, key: ServiceKey) -> Step:
        """Return the step that writes a certificate signing request (`--csr-out`) or issues the certificate."""
        source = self.options.certificates
        installed = self._installed_certificate(key)
        subject = source.subject or self._kept_subject(integration, installed)
        ca_pem = self._ca_certificate(integration) if source.ca_key else ""
        days = source.days or self._kept_days(installed, ca_pem)
        # Parsed only to refuse an invalid subject or server name now, before any step runs.
        parse_subject(subject)
        if integration.server_names:
            alternative_names(integration.server_names)
        inputs = ServiceCertificateInputs(key=key.label, subject=subject, days=days)
        if source.csr_folder:
            path = f"{source.csr_folder}/{integration.name}-{key.kind}.csr"
            check_outputs((Path(path), _REQUEST_FILE))
            says = f"write a certificate signing request for {subject} and {key.label} to {path}"
            inputs = replace(inputs, path=path)
            return Step(action=IntegrationAction.REQUEST_CERTIFICATE, says=says, inputs=inputs.stored())
        signer = f"signed by {source.ca_key}" if source.ca_key else "self-signed"
        says = f"issue a certificate for {subject} and {key.label}, for {days} days, {signer}"
        if source.ca_key:
            inputs = replace(inputs, ca_key=source.ca_key, ca_token=source.ca_token, ca_certificate=ca_pem)
        return Step(action=IntegrationAction.ISSUE_CERTIFICATE, says=says, inputs=inputs.stored())

    def _installed_certificate(self, key: ServiceKey) -> ServiceCertificate | None:
        """Return the certificate that a new one succeeds."""
        if self.before is None:
            return None
        return read_certificates(predecessor(self.before, key).certificate, f"the record of {self.before}")[0]

    def _kept_days(self, installed: ServiceCertificate | None, ca_pem: str) -> int:
        """Return the installed lifetime. One above the default is cut to what the CA has left."""
        if installed is None:
            return _DEFAULT_DAYS
        days = max(1, round((installed.not_after - installed.not_before) / timedelta(days=1)))
        if not ca_pem:
            return days
        time_left = read_certificates(ca_pem, "the CA")[0].not_after - self.connection.clock.now()
        return min(days, max(time_left.days, _DEFAULT_DAYS))

    def _kept_subject(self, integration: Integration, installed: ServiceCertificate | None) -> str:
        """Return the installed subject, with the first server name in place of one that is dropped."""
        default = _default_subject(integration)
        if not (self.before and installed) or installed.subject in ("", _default_subject(self.before)):
            return default
        dropped = {f"cn={name}" for name in self.before.server_names if name not in integration.server_names}
        attributes = re.split(r"(?<!\\),", installed.subject)
        return ",".join(default if attribute.lower() in dropped else attribute for attribute in attributes)

    def _ca_certificate(self, integration: Integration) -> str:
        """Return the CA's certificate, followed by any others, as PEM. Installed issuers complete its chain.

        It is looked up during planning, so that a missing certificate is noticed before any key is created.
        """
        if not integration.server_names:
            raise UsageError(
                "--ca-key", "it issues only server certificates", "--server-name NAME, or --csr-out FOLDER"
            )
        ca_key = self.options.certificates.ca_key
        if ca_key not in self._ca_chains:
            now = self.connection.clock.now()
            self._ca_chains[ca_key] = complete_chain(self._find_ca_certificate(), _issuers(self.before), now)
        return self._ca_chains[ca_key]

    def _find_ca_certificate(self) -> str:
        """Return --ca-cert, or else the installed chain, unless the token has a CA certificate that expires later."""
        source = self.options.certificates
        connection, replicas = self.hsm.ca_access(source.ca_token)
        certificates = connection.use(KeyCertificates)
        name = KeyName.parse(source.ca_key)

        def with_own_first(pem: str) -> str:
            _, matching = certificates.match_certificate_to_key(
                replicas, name, KeyFormats().certificates(pem.encode()), seconds=seconds_left()
            )
            matching_pem = ssl.DER_cert_to_PEM_cert(bytes(matching.template["value"]))
            return matching_pem + pem.replace(matching_pem, "")

        if source.ca_certificate:
            return with_own_first(self._extract_certificates("--ca-cert", source.ca_certificate))
        candidates = []
        if issuers := _issuers(self.before):
            with suppress(Conflict):  # another CA has issued them
                candidates.append(with_own_first(issuers))
        try:
            candidates.append(certificates.certificate_of_key(replicas, name, seconds=seconds_left()))
        except Conflict:
            if not candidates:
                raise
        return max(candidates, key=lambda pem: read_certificates(pem, source.ca_key)[0].not_after)


@dataclass(frozen=True, slots=True)
class ServiceKeyStep:
    """Runs one step of a plan for one key. Every step can be repeated after an interruption."""

    connection: Connection
    hsm: ServiceKeys
    """The keys that the service's crypto user has on the HSM."""
    integration: Integration
    step: Step
    earlier_results: StepResults

    def create(self) -> StepResults:
        """Create the key, unless an interrupted run has already created it."""
        if self._key.identity not in self.hsm.listed:
            self.hsm.generate(self._key)
        return {}

    def request(self) -> StepResults:
        """Write a certificate signing request on this machine."""
        path = Path(self._inputs.path or "")
        write_output(path, _REQUEST_FILE, self._create_csr())
        return {f"{self._key.kind}_csr": str(path)}

    def issue(self) -> StepResults:
        """Issue the certificate, and return it as the step's result, from which later steps take it.

        The result is the PEM under a name with the key's type, such as `rsa.crt`.
        """
        pem = self._issue_with_ca(self._inputs.ca_key) if self._inputs.ca_key else self._issue_self_signed()
        return {f"{self._key.kind}.crt": pem.decode()}

    def read_replaced(self) -> StepResults:
        """Return the certificate that `store` will replace, or that an earlier attempt has replaced."""
        pem = self.hsm.other_certificates(self._key) or self.earlier_results.get(self._replaced_name)
        return {self._replaced_name: pem} if pem else {}

    def store(self) -> StepResults:
        """Store the certificate and its issuers on the token, and return the replaced certificate for a rollback."""
        self.hsm.store_certificates(self._key)
        return {name: pem for name, pem in self.earlier_results.items() if name == self._replaced_name}

    def _issue_with_ca(self, ca_key: str) -> bytes:
        """Sign the certificate with the CA's key, as the crypto user of the context."""
        inputs = self._inputs
        connection, replicas = self.hsm.ca_access(inputs.ca_token or "")
        issuer = connection.use(CertificateIssuer)
        name = KeyName.parse(ca_key)
        order = CertificateOrder(days=inputs.days)
        ca_file = (inputs.ca_certificate or "").encode()
        return issuer.issue(replicas, name, self._create_csr(), order, ca_file=ca_file, seconds=seconds_left()).chain

    def _issue_self_signed(self) -> bytes:
        """Return a self-signed certificate as PEM. The empty argument is the hash algorithm, left at its default."""
        hsm = self.hsm
        name = name_of(self._key)
        days = self._inputs.days
        return hsm.certificates.create_self_signed(
            hsm.replicas, name, self._subject, "", days, ca=False, seconds=seconds_left()
        ).pem

    def _create_csr(self) -> bytes:
        """Return a certificate signing request as PEM.

        The empty argument is the hash algorithm, left at its default.
        """
        hsm = self.hsm
        return hsm.certificates.request(hsm.replicas, name_of(self._key), self._subject, "", seconds=seconds_left()).pem

    @property
    def _inputs(self) -> ServiceCertificateInputs:
        return ServiceCertificateInputs.of(self.step.inputs)

    @property
    def _key(self) -> ServiceKey:
        label = ServiceKeyInputs.of(self.step.inputs).key
        return next(key for key in self.integration.keys if key.label == label)

    @property
    def _replaced_name(self) -> str:
        return f"replaced-{self._key.kind}.crt"

    @property
    def _subject(self) -> CertificateSubject:
        return CertificateSubject(self._inputs.subject, self.integration.server_names)


KEY_STEPS: Mapping[str, Callable[[ServiceKeyStep], StepResults]] = {
    KeyAction.MAKE_KEY: ServiceKeyStep.create,
    IntegrationAction.REQUEST_CERTIFICATE: ServiceKeyStep.request,
    IntegrationAction.ISSUE_CERTIFICATE: ServiceKeyStep.issue,
    IntegrationAction.STORE_CERTIFICATE: ServiceKeyStep.store,
}


def generated_label(integration: Integration, kind: str) -> str:
    """Return the label of the key that `--generate` creates."""
    return f"{integration.name}-{kind}"


def _default_subject(integration: Integration) -> str:
    return f"CN={next(iter(integration.server_names), integration.name)}"


def _issuers(integration: Integration | None) -> str:
    """Return the CA certificates in the integration's chains, each once, as PEM."""
    if integration is None:
        return ""
    chains = (read_certificates(key.certificate + key.root, f"the record of {integration}") for key in integration.keys)
    return "".join(dict.fromkeys(issuer.pem for chain in chains for issuer in chain[1:]))


def _to_service_key(key: Key) -> ServiceKey:
    object_class, key_id, label = key.identity
    return ServiceKey(label=text(label), key_id=key_id.hex(), algorithm=key.algorithm, object_class=object_class)


def _check_key_combination(integration: Integration, keys: Sequence[ServiceKey]) -> None:
    """Require at least one key, at most one of each type, different labels, and ids for SunPKCS11."""
    if not keys:
        raise UsageError(f"{integration.name} has no key", "no key was given", "--generate rsa, or --key KEY")
    if min(len({key.kind for key in keys}), len({key.label for key in keys})) < len(keys):
        why = "an integration has at most one RSA key and one EC key, with different labels"
        raise UsageError(" and ".join(key.label for key in keys), why, "omit one")
    for key in keys:
        if integration.library is HsmLibrary.SUNPKCS11 and not key.key_id:
            why = "it has no id, which SunPKCS11 needs to find its certificate"
            raise Conflict(f"cannot use the key {key.label}", why, "--generate rsa")
