"""A seeded walk over the life of keys whose certificates share issuers, on which every printed command is pasted.

A command may cost a key in use its certificate or an issuer only if a warning names that key. A pasted command may cost
it nothing, and nothing may cost it its name. To spare commands, a name is tried only after an object that could answer
to it has changed, and at the end.
"""

import logging
import re
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from support.key.key_sites import TOOLS, Site
from support.key.name_walk import DONE_OR_REFUSED
from support.key.outside_ca import OutsideCa, as_pem

from hsmctl.base.errors import ExitCode


@dataclass
class KeyInUse:
    name: str
    public_pem: str
    is_alias: bool
    needs: list[str] = field(default_factory=list)
    """The SHA-256 of its certificate and of each issuer, as far as no loss was announced."""


class ChainWalk:
    """With a `colleague`, that crypto user gives keys of its own the same labels."""

    def __init__(self, site: Site, seed: int, colleague: str = "") -> None:
        self._site = site
        self._random = Random(seed)
        self._colleague = colleague
        self._labels = (f"chain{seed}-{number:03}" for number in range(1000))
        root = OutsideCa("Root")
        self._authorities = [OutsideCa("Issuing", root), OutsideCa("Issuing", root)]  # one name, two keys
        self._keys: list[KeyInUse] = []
        self._done = Counter[str]()
        self._rows: list[dict] = []

    def run(self, steps: int) -> Counter[str]:
        """Return how often each kind of step was taken."""
        for maker in TOOLS:
            self._add(maker)
        kinds = (self._renew, self._renew, self._rename, self._retire, self._copy, self._change_certificate)
        for step in range(steps):
            if self._colleague and step % 2 == 0:
                self._add_namesake(self._random.choice(self._keys))
            self._random.choice(kinds)(self._random.choice(self._keys))
        for key in self._keys:
            self._try_name(key, "at the end", with_certificate=True)
        return self._done

    def _add(self, maker: str) -> None:
        kind = self._random.choice(("rsa", "ec", "ec"))
        name = self._site.plant_as(maker, kind, next(self._labels), certified=maker == "keytool")
        if maker == "keytool":  # it takes the alias as the id
            self._site.key(f"set {name} id={name.encode().hex()}")
        key = KeyInUse(name, self._site.key(f"export {name}").out, is_alias=maker == "keytool")
        self._keys.append(key)
        self._rows = self._site.rows()
        self._renew(key)

    def _renew(self, key: KeyInUse) -> None:
        """Renew as the manual says."""
        chain = self._random.choice(self._authorities).issue(key.name, key.public_pem)
        Path("renewed.pem").write_bytes(as_pem(chain))
        has_certificate = self._site.key(f"cert export {key.name}", DONE_OR_REFUSED).code == ExitCode.OK
        key.needs = _digests(chain)
        takes_id = self._random.choice((True, False))  # the import advises one, and keys without it must work too
        replace = "--replace" if has_certificate else ""
        self._do(f"cert import renewed.pem --key {key.name} --chain {replace}", pastes=takes_id or has_certificate)

    def _rename(self, key: KeyInUse) -> None:
        old_name = key.name
        key.name = next(self._labels)
        self._do(f"rename {old_name} {key.name}")

    def _retire(self, key: KeyInUse) -> None:
        self._keys.remove(key)
        selection = self._random.choice((f"--filter '{key.name}*'", f"{key.name} --pair"))
        self._do(f"delete {selection} --now test", may_announce=True)
        self._add(self._random.choice(TOOLS))

    def _change_certificate(self, key: KeyInUse) -> None:
        """Delete or rename one of the key's certificates, but not its alias."""
        if digests := key.needs[key.is_alias :]:
            uri = f"'pkcs11:object={_certificates(self._rows)[self._random.choice(digests)]};type=cert'"
            self._do(self._random.choice((f"delete {uri}", f"rename {uri} {next(self._labels)}")), may_announce=True)

    def _copy(self, key: KeyInUse) -> None:
        if self._site.key(f"export {key.name}", DONE_OR_REFUSED, "beta").code == ExitCode.OK:
            return
        ran = self._site.key(f"copy {key.name}", DONE_OR_REFUSED)  # the target may have it under an earlier name
        pasted = [self._site.key(hint, DONE_OR_REFUSED) for hint in _hints(ran.out + ran.err) if "--from" in hint]
        if all(copy.code == ExitCode.OK for copy in (ran, *pasted)) and key.needs:
            assert _certificates(self._site.rows("beta")).keys() >= set(key.needs), ran.out + ran.err
            self._done["copy"] += 1

    def _add_namesake(self, key: KeyInUse) -> None:
        user = f"--crypto-user {self._colleague}"
        self._site.key(f"generate ec --label {key.name} --for sign --allow-duplicate {user}")
        self._site.key(f"cert export {key.name} {user}", (ExitCode.CONFLICT,))
        label = next(self._labels)
        self._do(f"rename {key.name} {label} --pair {user}")
        self._do(f"delete {label} --pair --now test {user}")
        self._done["namesake"] += 1

    def _do(self, line: str, *, may_announce: bool = False, pastes: bool = True) -> None:
        """Run a line, then each command that it prints, and each that those print."""
        hints = _hints(self._run(line, may_announce=may_announce))
        for hint in hints if pastes else ():  # it grows meanwhile
            self._done["hint"] += 1
            said = self._run(hint + (" --now test" if hint.startswith("delete") else ""), may_announce=False)
            hints += (further for further in _hints(said) if further not in hints)

    def _run(self, line: str, *, may_announce: bool) -> str:
        logging.getLogger(__name__).warning("key %s", line)
        ran = self._site.key(line, (ExitCode.OK, ExitCode.CONFLICT) if may_announce else (ExitCode.OK,))
        said = ran.out + ran.err
        announced = said
        if ran.code == ExitCode.CONFLICT:
            assert "breaks the chain" in said, said
            ran = self._site.key(f"{line} --allow-break test")
            said = ran.out + ran.err
        before = self._rows
        self._rows = self._site.rows()
        changed = [row for row in (*before, *self._rows) if row not in before or row not in self._rows]
        stored = _certificates(self._rows)
        warnings = " ".join(text for text in announced.splitlines() if re.search("breaks the chain|loses its", text))
        for key in self._keys:
            if lost := [digest for digest in key.needs if digest not in stored]:
                assert may_announce, said
                assert key.name in warnings, said
                key.needs = key.needs[: key.needs.index(lost[0])]
                self._done["announced"] += 1
            labels = {key.name, f"{key.name}-pub", *([""] if key.is_alias else [])}
            if key.name in line or any(row["label"] in labels for row in changed):
                self._try_name(key, said, with_certificate="delete" in line)
        return "\n".join(text for text in said.splitlines() if "leave out" not in text)

    def _try_name(self, key: KeyInUse, said: str, *, with_certificate: bool) -> None:
        assert self._site.key(f"export {key.name}").out == key.public_pem, said
        if with_certificate and key.needs:
            exported = x509.load_pem_x509_certificate(self._site.key(f"cert export {key.name}").out.encode())
            assert exported.public_key() == load_pem_public_key(key.public_pem.encode()), said


def _certificates(rows: list[dict]) -> dict[str, str]:
    """Return the labels of the certificates in a listing by their SHA-256."""
    return {row["fingerprint"]: row["label"] for row in rows if row["object_class"] == "certificate"}


def _hints(said: str) -> list[str]:
    commands = re.findall(r"hsmctl key ((?:delete|rename|set|copy) .*)", said)
    return list(dict.fromkeys(command.replace(" id=0x", " id=") for command in commands))


def _digests(chain: list[x509.Certificate]) -> list[str]:
    return [certificate.fingerprint(hashes.SHA256()).hex() for certificate in chain]
