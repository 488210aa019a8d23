"""A seeded walk over the commands that give and take labels, after each of which the labels must still work."""

import logging
from collections import Counter
from pathlib import Path
from random import Random

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from support.key.key_sites import TOOLS, Site
from support.key.name_law import OAEP

from hsmctl.base.errors import ExitCode

MESSAGE = b"release"
DONE_OR_REFUSED = (ExitCode.OK, ExitCode.CONFLICT)
_PRIVATE_USES = "--attr sign=true --attr decrypt=true"
_GENERATED = ("aes", "ec", f"rsa {_PRIVATE_USES} --attr public.verify=true --attr public.encrypt=true")
_IMPORTED = (
    f"rsa.key {_PRIVATE_USES} --extractable",
    "rsa.pub --attr verify=true --attr encrypt=true",
    "ec.key --extractable",
    "ec.pub",
)


def walk(site: Site, seed: int, steps: int) -> Counter[str]:
    """Return how often each verb and each use succeeded. Only odd seeds override the rule, and may meet ambiguity."""
    random = Random(seed)
    labels = [f"walk{seed}-{letter}" for letter in "abcd"]
    overrides = bool(seed % 2)
    _write_files()
    successes = Counter[str]()
    for index, maker in enumerate(TOOLS):
        labels.append(f"walk{seed}-{maker}")
        site.plant_as(maker, random.choice(("rsa", "ec")), labels[-1], certified=bool((seed + index + 1) % 3))
    rows = {site.name: _rows(site, site.name, seed), "beta": []}
    for _ in range(steps):
        place = random.choice((site.name, site.name, "beta"))
        line = _next_line(random, labels, rows[place])
        verb = line.split()[0]
        if overrides and verb != "delete" and random.random() < 0.3:
            line += " --allow-duplicate"
        ran = site.key(line, (*DONE_OR_REFUSED, ExitCode.USAGE), place)
        code = ran.code
        assert code != ExitCode.USAGE or "no label for the new key to take" in ran.err
        logging.getLogger(__name__).warning("%s: key %s: exit %d", place, line, code)
        successes[verb] += code == ExitCode.OK
        if verb == "copy":
            (place,) = rows.keys() - {place}
        before = rows[place]
        rows[place] = _rows(site, place, seed)
        changed = {row["label"] for row in (*before, *rows[place]) if (row in before) != (row in rows[place])}
        assert code == ExitCode.OK or not changed
        for label in sorted(changed):
            named = [row for row in rows[place] if row["label"] == label]
            successes.update(_use(site, place, label, named, may_be_ambiguous=overrides))
    return successes


def _rows(site: Site, place: str, seed: int) -> list[dict]:
    """Return the objects of this walk; a private key without a label gets its alias."""
    rows = site.rows(place)
    aliases = {row["key_id"]: row["label"] for row in rows if row["object_class"] == "certificate" and row["key_id"]}
    named = ({**row, "label": row["label"] or aliases.get(row["key_id"], "")} for row in rows)
    return [row for row in named if row["label"].startswith(f"walk{seed}-")]


def _next_line(random: Random, labels: list[str], rows: list[dict]) -> str:
    label = random.choice(labels)
    lines = [
        f"generate {random.choice(_GENERATED)} --extractable --label {label}",
        f"import {random.choice(_IMPORTED)} --label {label}",
    ]
    if rows:
        row = random.choice(sorted(rows, key=lambda row: (row["label"], row["object_class"], row["key_type"])))
        half = f"'{row['uri']}'"
        lines += [
            f"delete {half} --now test",
            f"delete {half} --now test",
            f"rename {half} {label} {random.choice(('', '--pair'))}",
            f"rotate {row['label']} {random.choice(('--label', '--rename-old'))} {label}",
            f"copy {row['label']}",
        ]
    return random.choice(lines)


def _use(site: Site, place: str, label: str, rows: list[dict], *, may_be_ambiguous: bool) -> list[str]:
    """Encrypt and decrypt, sign and verify under a label that is more than a public key; return what was done."""
    types = {row["key_type"] for row in rows if row["object_class"] != "public-key"}
    codes = DONE_OR_REFUSED if may_be_ambiguous else (ExitCode.OK,)
    for name in ("sealed", "opened", "signature"):
        Path(name).unlink(missing_ok=True)
    done = []
    if types & {"AES", "RSA"}:
        algorithm = OAEP if "RSA" in types else "--algorithm aes-gcm"
        if site.key(f"encrypt {label} message {algorithm} --out sealed", codes, place).code == ExitCode.OK:
            site.key(f"decrypt {label} sealed {algorithm} --out opened", on=place)
            assert Path("opened").read_bytes() == MESSAGE
            done.append("decrypt")
    if types & {"EC", "RSA"}:
        signed = site.key(f"sign {label} message --out signature {'--der' if 'EC' in types else ''}", codes, place)
        exported = site.key(f"export {label}", DONE_OR_REFUSED, place)  # the public key may have been deleted
        if signed.code == exported.code == ExitCode.OK:
            method = (ec.ECDSA(hashes.SHA256()),) if "EC" in types else (padding.PKCS1v15(), hashes.SHA256())
            public = serialization.load_pem_public_key(exported.out.encode())
            public.verify(Path("signature").read_bytes(), MESSAGE, *method)
            done.append("verify")
    return done


def _write_files() -> None:
    Path("message").write_bytes(MESSAGE)
    pem = serialization.Encoding.PEM
    for kind, key in (("rsa", rsa.generate_private_key(65537, 2048)), ("ec", ec.generate_private_key(ec.SECP256R1()))):
        private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        public = key.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo)
        Path(f"{kind}.key").write_bytes(private)
        Path(f"{kind}.pub").write_bytes(public)
