"""Chooses the keys of an integration, and plans and runs the steps that create keys and certificates.

In a plan, an empty `ServiceKey.certificate` means that a step will issue or request it.
"""

import re
import secrets
import ssl
from abc import abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import timedelta
from pathlib import Path
from typing import override

from hsmctl.base.errors import AlreadyExists, Conflict, UsageError
from hsmctl.base.findings import FindingLevel
from hsmctl.base.output_files import check_outputs, write_output
from hsmctl.base.polling import Wait
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import OperationFailed, StepResults
from hsmctl.change.rules.plan import Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.output_kinds import CSR_FILE
from hsmctl.connection import Connection
from hsmctl.integration.change_step import IntegrationStep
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
from hsmctl.integration.rules.steps import IntegrationAction, IntegrationChange
from hsmctl.integration.service_keys import ServiceKeys, name_of, open_planned_keys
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
            breaks = self._breaks(integration, key)
            loses_trust = any(found.kind is BreakKind.ROOT and found.needs_override for found in breaks)
            step = "give --ca-key or --cert, for a CA that clients trust" if loses_trust else fix
            if refusals := list(renewal_checks(key.label, breaks, step)):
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
            if key.identity not in self.hsm.listed:
                says = f"create the {key.algorithm} key {key.label} in {integration.cluster_id or integration.token}"
                yield MakeServiceKey(key=key.label).step(says)
            if integration.product in CERTIFIED and not key.certificate:
                yield self._certificate_step(integration, key)
            if integration.library is HsmLibrary.SUNPKCS11 and not self.options.certificates.csr_folder:
                says = f"store the certificate of {key.label} with the key, replacing any with the same label and id"
                yield StoreCertificate(key=key.label).step(
                    says, short=f"store or replace the certificate of {key.label}"
                )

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
        if source.csr_folder:
            path = f"{source.csr_folder}/{integration.name}-{key.kind}.csr"
            check_outputs((Path(path), _REQUEST_FILE))
            says = f"write a certificate signing request for {subject} and {key.label} to {path}"
            return RequestCertificate(key=key.label, subject=subject, days=days, path=path).step(
                says, short=f"write a certificate request to {path}"
            )
        signer = f"signed by {source.ca_key}" if source.ca_key else "self-signed"
        says = f"issue a certificate for {subject} and {key.label}, for {days} days, {signer}"
        issuing = IssueCertificate(key=key.label, subject=subject, days=days)
        if source.ca_key:
            issuing = replace(issuing, ca_key=source.ca_key, ca_token=source.ca_token, ca_certificate=ca_pem)
        return issuing.step(
            says, short=f"issue a {'' if source.ca_key else 'self-signed '}certificate for {key.label}, for {days} days"
        )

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


@dataclass(frozen=True, kw_only=True)
class _KeyStep(IntegrationStep):
    """A step that works on one key of the service's crypto user."""

    impact = Impact.NONE
    logs_in = True

    key: str
    """The label of the key."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from ()
        hsm, integration = self._log_in(results)
        try:
            return self._work(hsm, integration, results)
        except (Conflict, UsageError) as error:
            # Resuming cannot help: the fix needs other options and so a new plan, which reuses the created keys.
            raise OperationFailed(error.what, error.why, error.hint) from error

    @abstractmethod
    def _work(self, hsm: ServiceKeys, integration: Integration, results: StepResults) -> StepResults:
        """Do the work, and return results for later steps."""

    def _log_in(self, results: StepResults) -> tuple[ServiceKeys, Integration]:
        change = IntegrationChange.of(self.planned, results)
        return open_planned_keys(self.service.connection, change), change.integration

    def _key_of(self, integration: Integration) -> ServiceKey:
        return next(key for key in integration.keys if key.label == self.key)


class MakeServiceKey(_KeyStep):
    """Creates the key, unless an interrupted run has already created it."""

    action = KeyAction.MAKE_KEY

    @override
    def _work(self, hsm: ServiceKeys, integration: Integration, results: StepResults) -> StepResults:
        key = self._key_of(integration)
        if key.identity not in hsm.listed:
            hsm.generate(key)
        return {}


@dataclass(frozen=True, kw_only=True)
class _CertificateStep(_KeyStep):
    """A step that requests or issues a certificate. The empty argument in its calls is the default hash algorithm."""

    subject: str
    days: int

    def _subject_for(self, integration: Integration) -> CertificateSubject:
        return CertificateSubject(self.subject, integration.server_names)

    def _create_csr(self, hsm: ServiceKeys, integration: Integration) -> bytes:
        """Return a certificate signing request as PEM."""
        name = name_of(self._key_of(integration))
        subject = self._subject_for(integration)
        return hsm.certificates.request(hsm.replicas, name, subject, "", seconds=seconds_left()).pem


@dataclass(frozen=True, kw_only=True)
class RequestCertificate(_CertificateStep):
    """Writes a certificate signing request to a file on this machine."""

    action = IntegrationAction.REQUEST_CERTIFICATE

    path: str = ""

    @override
    def uses(self, results: StepResults) -> Uses:
        login = super().uses(results)
        return replace(login, files=(*login.files, self.path))

    @override
    def _work(self, hsm: ServiceKeys, integration: Integration, results: StepResults) -> StepResults:
        path = Path(self.path)
        write_output(path, _REQUEST_FILE, self._create_csr(hsm, integration))
        return {f"{self._key_of(integration).kind}_csr": str(path)}


@dataclass(frozen=True, kw_only=True)
class IssueCertificate(_CertificateStep):
    """Issues a certificate. Later steps take its PEM from a result with the key's type, such as `rsa.crt`."""

    action = IntegrationAction.ISSUE_CERTIFICATE

    ca_key: str | None = None
    """None for a self-signed certificate."""
    ca_token: str | None = None
    """The cluster or token that holds the CA's key; empty if it is where the service's keys are."""
    ca_certificate: str | None = None
    """The CA's certificate, followed by any others, as PEM."""

    @override
    def uses(self, results: StepResults) -> Uses:
        login = super().uses(results)
        return replace(login, tokens=(*login.tokens, self.ca_token or ""))

    @override
    def _work(self, hsm: ServiceKeys, integration: Integration, results: StepResults) -> StepResults:
        if self.ca_key:
            pem = self._issue_with_ca(hsm, integration, self.ca_key)
        else:
            pem = self._issue_self_signed(hsm, integration)
        return {f"{self._key_of(integration).kind}.crt": pem.decode()}

    def _issue_with_ca(self, hsm: ServiceKeys, integration: Integration, ca_key: str) -> bytes:
        """Sign the certificate with the CA's key, as the crypto user of the context."""
        connection, replicas = hsm.ca_access(self.ca_token or "")
        issuer = connection.use(CertificateIssuer)
        name = KeyName.parse(ca_key)
        order = CertificateOrder(days=self.days)
        ca_file = (self.ca_certificate or "").encode()
        csr = self._create_csr(hsm, integration)
        return issuer.issue(replicas, name, csr, order, ca_file=ca_file, seconds=seconds_left()).chain

    def _issue_self_signed(self, hsm: ServiceKeys, integration: Integration) -> bytes:
        name = name_of(self._key_of(integration))
        return hsm.certificates.create_self_signed(
            hsm.replicas, name, self._subject_for(integration), "", self.days, ca=False, seconds=seconds_left()
        ).pem


class StoreCertificate(_KeyStep):
    """Stores the certificate and its issuers on the token. Its result is the replaced certificate, for a rollback."""

    action = IntegrationAction.STORE_CERTIFICATE

    @override
    def before(self, results: StepResults) -> StepResults:
        """Return the certificate that the step will replace, or that an earlier attempt has replaced."""
        hsm, integration = self._log_in(results)
        name = self._replaced_name(integration)
        pem = hsm.other_certificates(self._key_of(integration)) or results.get(name)
        return {name: pem} if pem else {}

    @override
    def _work(self, hsm: ServiceKeys, integration: Integration, results: StepResults) -> StepResults:
        hsm.store_certificates(self._key_of(integration))
        return {name: pem for name, pem in results.items() if name == self._replaced_name(integration)}

    def _replaced_name(self, integration: Integration) -> str:
        return f"replaced-{self._key_of(integration).kind}.crt"


KEY_STEPS = (MakeServiceKey, RequestCertificate, IssueCertificate, StoreCertificate)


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
