"""A seeded walk through the lives of two CAs, judged by programs that are not hsmctl.

An outside CA renews a signer on the token and a server, and changes meanwhile. The token also has the keys of an own
root and its issuing CA, which were made by another tool and have issued a certificate that is stored nowhere.

What verified before a step must verify after it, unless hsmctl has refused or warned. A step that breaks nothing must
pass without a warning. Advice to tidy up is no warning, and is followed. After a break the operator repairs it.
"""

import re
import shlex
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.integration.service_world import ServiceWorld
from support.judges import is_certificate_valid
from support.key.holders import Holder, hosts, purposes
from support.key.outside_ca import as_pem

from hsmctl.base.errors import ExitCode

NAMES = ("a.test", "b.test")
SERVED = "/etc/hsmctl/integrations/web/ec.crt"
_TIDYING = re.compile(r"(?:to clean up|to finish), run: hsmctl (key delete .*)")
_ROOT_SUBJECT = "CN=Own Root,O=Example"
_POLICY = x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier("1.2.3"), None)])
_OTHER_POLICY = x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier("1.2.4"), None)])
_DEMANDS_POLICY = x509.PolicyConstraints(require_explicit_policy=0, inhibit_policy_mapping=None)
_OTHER_IDENTIFIER = x509.SubjectKeyIdentifier(b"another method")


@dataclass
class Tally:
    outcomes: Counter[str] = field(default_factory=Counter)
    """How many steps were harmless, refused or warned of."""
    wrong: list[str] = field(default_factory=list)


def _names_with_two_issuers(certificates) -> set[x509.Name]:
    """Such as that of a root beside its cross-certificate. Java takes either, so a warning is due."""
    pairs = {(certificate.subject, certificate.issuer) for certificate in certificates}
    counts = Counter(subject for subject, _ in pairs)
    return {subject for subject, count in counts.items() if count > 1}


class CaWalk:
    def __init__(self, world: ServiceWorld, seed: int) -> None:
        self.world = world
        self.tally = Tally()
        self._random = Random(seed)
        self._now = world.clock.now()
        self._days = 400
        self._count = 0
        self._roots: list[x509.Certificate] = []
        """Each is the only one that some client trusts."""
        self._certified: dict[Holder, tuple[Holder, x509.Certificate]] = {}
        """The issuer and the current certificate of each outside CA."""
        self._self_signed: dict[Holder, x509.Certificate] = {}
        self._root = self._new_root()
        self._issuing = self._new_ca(self._root)
        self._leaves = {name: Holder(f"CN={name}", ca=False) for name in ("signer", "tools", "site")}
        self._own = {"own-root": Holder(_ROOT_SUBJECT), "own-issuing": Holder("CN=Own Issuing,O=Example")}

    def run(self, steps: int) -> Tally:
        self._set_up()
        for _ in range(steps):
            self._days += 1
            if self._random.random() < 0.3:
                self._renew_own_ca()
            else:
                self._renew_leaves()
        return self.tally

    # The judges

    def verifies(self, certificate: bytes, others: bytes, root: x509.Certificate, *options: str) -> bool:
        Path("judged.pem").write_bytes(certificate)
        Path("others.pem").write_bytes(others)
        Path("trusted.pem").write_bytes(as_pem([root]))
        how = " ".join((f"-attime {self._now.timestamp():.0f} -untrusted others.pem", *options))
        return is_certificate_valid("judged.pem", "trusted.pem", how)

    def token_verdicts(self) -> set[str]:
        """Say under which roots the signers verify, with the certificates of the token."""
        stored = self._stored()
        return {
            f"{name} under root {number}"
            for name in ("signer", "tools")
            for number, root in self.recent_roots()
            if self.verifies(as_pem([stored[name]]), as_pem(list(stored.values())), root)
        }

    def server_verdicts(self, served: bytes) -> set[str]:
        return {
            f"{name} under root {number}"
            for name in NAMES
            for number, root in self.recent_roots()
            if self.verifies(served, served, root, "-purpose", "sslserver", "-verify_hostname", name)
        }

    def recent_roots(self) -> list[tuple[int, x509.Certificate]]:
        return list(enumerate(self._roots))[-3:]

    def _own_verdicts(self, instead: dict[str, x509.Certificate] | None = None) -> set[str]:
        """Say whether the device verifies for clients that are given the stored certificates of the own CAs."""
        stored = self._stored() | (instead or {})
        return self.device_verdicts(self._device, stored["own-issuing"], stored["own-root"])

    def device_verdicts(self, device: x509.Certificate, issuing: x509.Certificate, root: x509.Certificate) -> set[str]:
        verifies = self.verifies(as_pem([device]), as_pem([issuing]), root, "-policy_check", "-policy", "1.2.3")
        return {"device"} if verifies else set()

    def _judge(self, what: str, answers: list, lost: set[str], *, is_harmless: bool) -> bool:
        """Count a step, and return whether it needs a repair. With `is_harmless`, only `lost` can make it a break."""
        said = "".join(ran.out + ran.err for ran in answers)
        assert all(ran.code in (ExitCode.OK, ExitCode.CONFLICT) for ran in answers), said
        is_refused = any(ran.code == ExitCode.CONFLICT for ran in answers)
        warnings = [line for line in said.splitlines() if "warning:" in line and "PIN" not in line]
        objects = is_refused or any(not _TIDYING.search(line) for line in warnings)
        if lost and not objects:
            self.tally.wrong.append(f"{what}: silently lost {', '.join(sorted(lost))}\n{said}")
        elif objects and is_harmless and not lost:
            self.tally.wrong.append(f"{what}: false alarm\n{said}")
        else:
            self.tally.outcomes["refused" if is_refused else "warned" if objects else "harmless"] += 1
        return objects or bool(lost) or not is_harmless

    # The outside CA

    def _new_root(self) -> Holder:
        root = Holder(f"CN=Root {len(self._roots)}")
        self._renew_root(root)
        self._roots.append(self._self_signed[root])
        return root

    def _renew_root(self, root: Holder) -> None:
        self._self_signed[root] = self._certificate(root, None, days=self._days + 5000)

    def _new_ca(self, issuer: Holder, subject: str = "") -> Holder:
        self._count += 1
        ca = Holder(subject or f"CN=Issuing {self._count}")
        self._certify(ca, issuer)
        return ca

    def _certify(self, ca: Holder, issuer: Holder) -> None:
        self._certified[ca] = (issuer, self._certificate(ca, issuer, days=self._days + 2000))

    def _change_ca(self) -> str:
        """Let the outside CA do one of the things that CAs do, and return its name."""
        change = self._random.choice(
            (
                *("nothing", "nothing", "issuer renewed", "root renewed", "new issuer", "new issuer key"),
                *("new policy CA", "new root", "new cross-signed root", "cross-certificate dropped"),
            )
        )
        old_root = self._root
        if change == "issuer renewed":
            self._certify(self._issuing, self._certified[self._issuing][0])
        elif change == "root renewed":
            self._renew_root(old_root)
        elif change == "new issuer":
            self._issuing = self._new_ca(old_root)
        elif change == "new issuer key":
            self._issuing = self._new_ca(old_root, self._issuing.subject)
        elif change == "new policy CA":
            self._issuing = self._new_ca(self._new_ca(old_root))
        elif change in ("new root", "new cross-signed root"):
            self._root = self._new_root()
            self._issuing = self._new_ca(self._root)
            if change == "new cross-signed root":
                self._certified.pop(old_root, None)
                self._certify(self._root, old_root)
        elif change == "cross-certificate dropped":
            self._certified.pop(old_root, None)
        return change

    def _deliver(self, name: str, delivery: str, *extensions) -> list[x509.Certificate]:
        """Write the renewal of a leaf to NAME.pem, with as much of its chain as `delivery` says."""
        is_site = name == "site"
        purpose = ExtendedKeyUsageOID.SERVER_AUTH if is_site else ExtendedKeyUsageOID.CODE_SIGNING
        usual = [purposes(purpose), *([hosts(*NAMES)] if is_site else [])]
        chain = [self._certificate(self._leaves[name], self._issuing, *usual, *extensions, days=self._days)]
        ca = self._issuing
        while ca in self._certified:
            ca, certificate = self._certified[ca]
            chain.append(certificate)
        chain.append(self._self_signed[ca])
        chain = chain[: {"alone": 1, "with its issuer": 2, "without the root": -1, "whole": None}[delivery]]
        Path(f"{name}.pem").write_bytes(as_pem(chain))
        return chain

    # The steps

    def _renew_leaves(self) -> None:
        change = self._change_ca()
        delivery = self._random.choice(("alone", "with its issuer", "without the root", "whole"))
        self._renew_signer(f"{change}, {delivery}", delivery, has_namesake=change == "new issuer key")
        self._renew_server(f"{change}, {delivery}", delivery)

    def _renew_signer(self, what: str, delivery: str, *, has_namesake: bool) -> None:
        before = self.token_verdicts()
        stored = list(self._stored().values())
        chain = self._deliver("signer", delivery)
        ran = self._run("key cert import signer.pem --key signer --replace --chain")
        lost = before - self.token_verdicts()
        has_namesake |= bool(_names_with_two_issuers(self._stored().values()) - _names_with_two_issuers(stored))
        if ran.code:
            lost = self._lost_by(chain, stored, before, "signer")
        needs_repair = self._judge(f"signer, {what}", [ran], lost, is_harmless=not has_namesake)
        self._tidy(ran)
        if needs_repair:
            self._install_signers("key cert import {0}.pem --key {0} --replace --chain")

    def _renew_server(self, what: str, delivery: str) -> None:
        mistake = self._random.choice((*[()] * 6, (hosts(NAMES[0]),), (purposes(ExtendedKeyUsageOID.CLIENT_AUTH),)))
        before = self.server_verdicts(self._served())
        chain = self._deliver("site", delivery, *mistake)
        ran = self._run("integration apply web --cert site.pem")
        served = as_pem(chain) + self._served() if ran.code else self._served()
        lost = before - self.server_verdicts(served)
        if mistake and not ran.code:
            self.tally.wrong.append(f"server, {what}: a wrong extension was not refused")
        if self._judge(f"server, {what}{', wrong extension' * bool(mistake)}", [ran], lost, is_harmless=True):
            self._deliver("site", "whole")
            self.world.do("integration apply web --cert site.pem")

    def _lost_by(self, chain: list, stored: list, before: set[str], name: str) -> set[str]:
        """Return what a refused renewal would have lost."""
        verdicts = {f"{name} under root {number}": root for number, root in self.recent_roots()}
        pool = as_pem([*chain, *stored])
        return {verdict for verdict in before & verdicts.keys() if not self.verifies(pool, pool, verdicts[verdict])}

    def _renew_own_ca(self) -> None:
        issuing = self._own["own-issuing"]
        selfsign = f"key selfsign own-root --days {self._days + 5000} --out own.pem --subject"
        issue = f"key issue own-root own.csr --for ca --days {self._days + 2000} --out own.pem"
        request = f"key csr own-issuing --subject '{issuing.subject}' --out own.csr"
        name, what, lines = self._random.choice(
            (
                ("own-root", "signed again", [f"{selfsign} '{_ROOT_SUBJECT}' --ca"]),
                ("own-root", "subject as OpenSSL prints it", [f"{selfsign} 'O = Example, CN = Own Root' --ca"]),
                ("own-root", "without --ca", [f"{selfsign} '{_ROOT_SUBJECT}'"]),
                ("own-root", "no CA below it", [f"{selfsign} '{_ROOT_SUBJECT}' --ca --path-length 0"]),
                ("own-root", "signed by another tool", []),
                ("own-issuing", "issued again", [request, issue]),
                ("own-issuing", "signed by another tool", []),
                ("own-issuing", "without its policy", []),
            )
        )
        for file in ("own.pem", "own.csr"):
            Path(file).unlink(missing_ok=True)
        if not lines:
            difference = _OTHER_POLICY if what == "without its policy" else _OTHER_IDENTIFIER
            Path("own.pem").write_bytes(as_pem([self._own_certificate(name, difference)]))
        renew = f"key cert import own.pem --key {name} --replace"
        before = self._own_verdicts()
        assert before
        answers = [self._run(line) for line in (*lines, renew)]
        refused = {name: x509.load_pem_x509_certificate(Path("own.pem").read_bytes())} if answers[-1].code else {}
        lost = before - self._own_verdicts(refused)
        if lost and not refused:
            self.tally.wrong.append(f"{name}, {what}: not refused")
        if self._judge(f"{name}, {what}", answers, lost, is_harmless=True):
            Path("own.pem").write_bytes(as_pem([self._own_certificate(name)]))
            self.world.do(renew)

    def _own_certificate(self, name: str, *extensions) -> x509.Certificate:
        root = self._own["own-root"]
        if name == "own-root":
            return self._certificate(root, None, *extensions, days=self._days + 5000)
        limits = x509.BasicConstraints(ca=True, path_length=0), _POLICY, _DEMANDS_POLICY
        return self._certificate(self._own[name], root, *limits, *extensions, days=self._days + 2000)

    # The operator

    def _set_up(self) -> None:
        for name, holder in self._own.items():
            Path("own.pem").write_bytes(holder.key_pem + as_pem([self._own_certificate(name)]))
            self.world.do(f"key import own.pem --label {name} --for ca")
        self._device = self._certificate(Holder("CN=device", ca=False), self._own["own-issuing"], _POLICY)
        for name, holder in self._leaves.items():
            Path(f"{name}.key").write_bytes(holder.key_pem)
            self.world.do(f"key import {name}.key --label {name} --for sign")
        self._install_signers("key cert import {0}.pem --key {0} --chain")
        self._deliver("site", self._random.choice(("without the root", "whole")))
        self.world.do(f"integration apply web --product nginx --server-name {NAMES[0]} --key site --cert site.pem")

    def _install_signers(self, line: str) -> None:
        for name in ("signer", "tools"):
            self._deliver(name, "whole")
            self._tidy(self.world.do(line.format(name)))

    def _tidy(self, ran) -> None:
        """Run each printed deletion that an earlier one has not overtaken, which must cost nothing."""
        for line in _TIDYING.findall(ran.out + ran.err):
            before = self.token_verdicts()
            deleted = self._run(f"{line} --confirm alpha")
            if lost := before - self.token_verdicts():
                self.tally.wrong.append(f"{line}: lost {', '.join(sorted(lost))}\n{ran.err}{deleted.out}")

    def _run(self, line: str):
        return self.world.run(*shlex.split(line))

    def _certificate(self, holder: Holder, issuer: Holder | None, *extensions, days: int = 400) -> x509.Certificate:
        return holder.certificate(issuer, *extensions, days=days, now=self._now)

    def _stored(self) -> dict[str, x509.Certificate]:
        objects = self.world.real["alpha"].objects.find({"class": 1})
        return {key.identity.label.decode(): x509.load_der_x509_certificate(key.der) for key in objects}

    def _served(self) -> bytes:
        return self.world.host.files[SERVED].content.encode()
