"""A SoftHSM token and a cluster of the lab, on which the same lines of `hsmctl key` run. Both can copy to `beta`."""

import json
import secrets
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.forked_runs import hsmctl, shell
from support.key.key_token import TokenWorld, working_in
from support.lab.rehearsal import Rehearsal, rehearsal
from support.token.softhsm_token import MODULE, PASSWORD, USER, make_token

from hsmctl.token.rules.key import KeyKind, KeySpec
from hsmctl.token.rules.pkcs11_uri import uri_of

CONFIRMED_VERBS = ("delete", "disable", "enable", "set", "rename", "rotate", "share", "unshare")
TOOLS = ("keytool", "pkcs11-tool", "cloudhsm-cli")
USES = {
    "aes": {"secret": ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap")},
    "rsa": {"private": ("sign", "decrypt"), "public": ("verify", "encrypt")},
    "ec": {"private": ("sign", "derive"), "public": ("verify",)},
}


class Site:
    """Subclasses have `run`, and `plant`, which makes a key as an application does and returns each half's name."""

    name: str

    def key(self, line: str, codes=(0,), on: str = ""):
        """Run `hsmctl key LINE` here or on `beta`, confirmed. A copy goes to the other of the two."""
        place = on or self.name
        verb = line.split()[0]
        options = f"--on {place}"
        if verb == "copy":
            target = "beta" if place == self.name else self.name
            options = f"--from {place} --to {target} --confirm {target[-6:]}"
        elif verb in CONFIRMED_VERBS:
            options += f" --confirm {place[-6:]}"
        words, dashes, program = line.partition(" -- ")
        ran = self.run(f"key {words} {options}{dashes}{program}")
        assert ran.code in codes, f"key {line} {options}\n{ran.out}{ran.err}"
        return ran

    def plant_as(self, maker: str, kind: str, label: str, *, certified: bool = True) -> str:
        """Make a pair as one of `TOOLS` leaves it, and return the name that its user would type.

        keytool gives the private key only an id, and keeps the public key in the certificate. The others give no id.
        """
        name = label
        if maker == "keytool":
            key_id = secrets.token_bytes(4)
            _, public = self.plant(kind, "", key_id=key_id)
            name = f"id:{key_id.hex()}"
        else:
            self.plant(kind, label, f"{label}-pub" if maker == "cloudhsm-cli" else label, b"")
        if not certified:
            return name
        file = f"{secrets.token_hex(4)}.crt"
        self.key(f"selfsign {name} --subject CN={label} --out {file}")
        self.key(f"cert import {file} --key {name} --label {label}")
        if maker == "keytool":
            self.key(f"delete {public}")
        return label

    def rows(self, on: str = "") -> list[dict]:
        return json.loads(self.key("list -o json", on=on).out)["data"]["keys"]


class TokenSite(Site):
    name = "alpha"

    def __init__(self, world: TokenWorld) -> None:
        self.world = world
        self._count = 0

    def run(self, line: str):
        return self.world.run(*shlex.split(line))

    def plant(self, kind: str, label: str, public_label: str | None = None, key_id: bytes | None = None) -> list[str]:
        self._count += 1
        token = self.world.real["alpha"]
        attributes = {half: dict.fromkeys(uses, True) for half, uses in USES[kind].items()}
        size = {"aes": "256", "rsa": "2048", "ec": "P-256"}[kind]
        spec = KeySpec(
            kind=KeyKind(kind),
            size=size,
            label=b"new",
            key_id=bytes([self._count]) if key_id is None else key_id,
            extractable=True,
            attributes=attributes,
        )
        halves = sorted(token.generate(spec), key=lambda key: key.identity)
        labels = (label, label if public_label is None else public_label)
        renamed = (
            token.objects.change(key, {"label": text.encode()}) for key, text in zip(halves, labels, strict=False)
        )
        return [shlex.quote(uri_of(key.identity)) for key in renamed]


class ClusterSite(Site):
    def __init__(self, lab: Rehearsal) -> None:
        self._lab = lab
        self.folder = lab.folder
        self.name = hsmctl("cluster list -o name").out.strip()

    def run(self, line: str):
        return hsmctl(line, range(8))

    def application(self, line: str) -> dict:
        """Run cloudhsm-cli as the crypto user."""
        password = Path(self._lab.settings["password"]["file"]).read_text().strip()
        ended = shell(
            f"{self._lab.hosts['app1'].cli} {line}", CLOUDHSM_ROLE="crypto-user", CLOUDHSM_PIN=f"{USER}:{password}"
        )
        return json.loads(ended.stdout)["data"]

    def plant(self, kind: str, label: str, public_label: str | None = None, key_id: bytes | None = None) -> list[str]:
        uses = {half: " ".join(f"{use}=true" for use in names) for half, names in USES[kind].items()}
        if kind == "aes":
            options = f"--key-length-bytes 32 --label {shlex.quote(label)} --attributes {uses['secret']}"
            return [self.application(f"key generate-symmetric aes {options}")["key"]["key-reference"]]
        options = "--curve secp256r1" if kind == "ec" else "--modulus-size-bits 2048 --public-exponent 65537"
        for half, text in (("private", label), ("public", label if public_label is None else public_label)):
            options += f" --{half}-label {shlex.quote(text)} --{half}-attributes {uses[half]}"
            if key_id:
                options += f" id=0x{key_id.hex()}"
        pair = self.application(f"key generate-asymmetric-pair {kind} {options}")
        return [pair[half]["key-reference"] for half in ("private_key", "public_key")]


@contextmanager
def token_site(folder: Path) -> Iterator[TokenSite]:
    with working_in(folder, ("alpha", "beta")) as world:
        yield TokenSite(world)


@contextmanager
def cluster_site() -> Iterator[ClusterSite]:
    """A cluster in an ordinary context, with the second crypto user `other`."""
    with rehearsal("--hsms 3 --seed-keys 0") as lab:
        site = ClusterSite(lab)
        hsmctl(f"config set passwords.other file:{lab.folder}/other.password")
        hsmctl("user create other --role crypto-user")
        configuration = make_token(lab.folder / "beta", "beta")
        pin = lab.folder / "pin"
        pin.touch(0o600)
        pin.write_text(f"{USER}:{PASSWORD}")
        slots = shell("softhsm2-util --show-slots", SOFTHSM2_CONF=str(configuration)).stdout
        serial = slots.partition("Serial number:")[2].split()[0]
        with lab.config.open("a") as file:
            file.write(
                f'\n[[context.prod.tokens]]\nname = "beta"\nmodule = "{MODULE}"\nlabel = "beta"\nserial = "{serial}"\n'
                f'environment = {{ SOFTHSM2_CONF = "{configuration}" }}\npassword = {{ file = "{pin}" }}\n'
            )
        yield site
