"""The table of every verb and key type of `hsmctl key`, for the only token of the current context.

A row is done and checked with OpenSSL, refused before the login, refused by the token, or FAILED.
"""

import os
import sys
from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from pathlib import Path

from support.forked_runs import ANY, hsmctl, require, shell
from support.judges import verify_certificate, verify_request, verify_signature

from hsmctl.base.errors import ExitCode

type Row = tuple[str, Callable[[], object]]
FILES = {
    "rsa": "RSA -pkeyopt rsa_keygen_bits:2048",
    "rsa-1024": "RSA -pkeyopt rsa_keygen_bits:1024",
    **{curve: f"EC -pkeyopt ec_paramgen_curve:{curve}" for curve in ("P-224", "P-256", "P-384", "P-521", "secp256k1")},
    "ed25519": "ED25519",
    "x25519": "X25519",
}
CURVES = [name for name, how in FILES.items() if how.startswith("EC ")]
SECRET = sha256(b"secret").digest()
KEK = sha256(b"kek").digest()
OAEP = "-pkeyopt rsa_padding_mode:oaep -pkeyopt rsa_oaep_md:{0} -pkeyopt rsa_mgf1_md:{1}"


class Refused(Exception):
    """A command refused: beforehand, if it also does that without the password, or else after the login."""


def key(line: str) -> str:
    """Run `hsmctl key`; the file `out` is removed first. The password is in the lab, or in the file `pin`."""
    if "--out out" in line:
        Path("out").unlink(missing_ok=True)
    ended = hsmctl(f"key {line}", (ExitCode.OK, ExitCode.USAGE, ExitCode.CONFLICT, ExitCode.DEVICE))
    if ended.code:
        password = next(path for path in map(Path, ("pin", "lab/secrets/ops_cu")) if path.exists())
        away = password.rename("away")
        try:
            when = "beforehand" if hsmctl(f"key {line}", ANY).err == ended.err else "after the login"
        finally:
            away.rename(password)
        raise Refused(f"refused {when}: {' '.join(ended.err.split()).partition(': ')[2]}")
    return ended.out


def same(one: str | bytes, other: str = "message") -> None:
    assert (one if isinstance(one, bytes) else Path(one).read_bytes()) == Path(other).read_bytes()


def signs(label: str, public: str = "", options: str = "--der", theirs: str = "") -> None:
    """OpenSSL and the token accept the signature."""
    if not public:
        key(f"export {label} --out {(public := f'{label}.exported')}")
    key(f"sign {label} message {options} --out out")
    key(f"verify {label} message {options} --signature out")
    digest = "" if "ed25519" in label else "-digest sha256"
    verify_signature("message", "out", public, f"{digest} {theirs}")


def generates(kind: str, size: str = "") -> None:
    label = f"new-{kind}{size}"
    key(f"generate {kind} --label {label} {f'--size {size}' * bool(size)}")
    signs(label, options="--der" * (kind == "ec"))


def generates_secret(kind: str, size: int) -> None:
    """OpenSSL unwraps the key, and computes the same MAC with it."""
    label = f"new-{kind}{size}"
    key(f"generate {kind} --size {size} --label {label} --for sign --extractable")
    key(f"wrap {label} --by kek --out out")
    value = opened_with_aes("out", KEK)
    assert 8 * len(value) == size
    macs(label, value, "CMAC" if kind == "aes" else "HMAC")


def imports(name: str) -> None:
    key(f"import {name}.pem --label {name} --extractable")
    signs(name, f"{name}.pub", "--der" * (name in CURVES))


def macs(label: str, value: bytes, kind: str) -> None:
    key(f"mac {label} message --out out")
    how = f"-cipher AES-{8 * len(value)}-CBC" if kind == "CMAC" else "-digest SHA256"
    shell(f"openssl mac {how} -macopt hexkey:{value.hex()} -binary -in message -out theirs {kind}")
    same("out", "theirs")


def opened_with_aes(file: str, value: bytes, *, padded: bool = True) -> bytes:
    how = "-id-aes256-wrap-pad -iv A65959A6" if padded else "-id-aes256-wrap -iv A6A6A6A6A6A6A6A6"
    shell(f"openssl enc -d {how} -K {value.hex()} -in {file} -out theirs")
    return Path("theirs").read_bytes()


def opened_with_rsa(sealed: bytes, options: str) -> bytes:
    Path("sealed").write_bytes(sealed)
    shell(f"openssl pkeyutl -decrypt -inkey rsa.pem {options} -in sealed -out theirs")
    return Path("theirs").read_bytes()


def opened_gcm(sealed: bytes, value: bytes) -> bytes:
    """`openssl enc` has no GCM; without its tag, it is CTR from the second block."""
    Path("sealed").write_bytes(sealed[12:-16])
    shell(f"openssl enc -d -aes-256-ctr -K {value.hex()} -iv {sealed[:12].hex()}00000002 -in sealed -out theirs")
    return Path("theirs").read_bytes()


def encrypts(label: str, file: str, options: str, opened: Callable[[bytes], bytes]) -> None:
    key(f"encrypt {label} {file} --algorithm {options} --out out")
    same(opened(Path("out").read_bytes()), file)
    Path("out").replace("encrypted")
    key(f"decrypt {label} encrypted --algorithm {options} --out out")
    same("out", file)


def encrypts_stream(mode: str) -> None:
    def opened(sealed: bytes) -> bytes:
        Path("sealed").write_bytes(sealed[16:])
        shell(f"openssl enc -d -aes-256-{mode} -K {SECRET.hex()} -iv {sealed[:16].hex()} -in sealed -out theirs")
        return Path("theirs").read_bytes()

    encrypts("data", "large", f"aes-{mode}", opened)


def wraps(label: str, algorithm: str, digest: str) -> None:
    """OpenSSL finds the key in the wrapped file, and the unwrapped key works as the original does."""
    by, again = "rsa-kek" if algorithm.startswith("rsa") else "kek", f"{label}-{algorithm}"
    how = f"--by {by} --algorithm {algorithm} --hash {digest}"
    key(f"wrap {label} {how} --out {again}")
    wrapped = Path(again).read_bytes()
    if by == "rsa-kek":
        value = opened_with_rsa(wrapped[:256], OAEP.format(digest, digest))
        Path("rest").write_bytes(wrapped[256:])
        value = opened_with_aes("rest", value) if algorithm == "rsa-aes" else value
    elif algorithm == "aes-gcm":
        value = opened_gcm(wrapped, KEK)
    else:
        value = opened_with_aes(again, KEK, padded=algorithm == "aes-kwp")
    kind = {"data": "aes", "hmac": "generic", "rsa": "rsa"}.get(label, "ec")
    key(f"unwrap {again} {how} --kind {kind} --label {again} --for sign")
    if kind in ("aes", "generic"):
        assert value == SECRET
        macs(again, SECRET, "CMAC" if kind == "aes" else "HMAC")
        return
    shell(f"openssl pkey -inform der -in theirs -pubout | cmp - {label}.pub")
    key(f"sign {again} message {'--der' * (kind == 'ec')} --out out")
    verify_signature("message", "out", f"{label}.pub")


def derives(curve: str) -> None:
    key(f"generate ec --size {curve} --label agree-{curve} --for agree")
    key(f"export agree-{curve} --out agree-{curve}.pub")
    key(f"derive agree-{curve} --peer {curve}.pub --out out")
    shell(f"openssl pkeyutl -derive -inkey {curve}.pem -peerkey agree-{curve}.pub -out theirs")
    same("out", "theirs")


def certifies(label: str) -> None:
    key(f"csr {label} --subject CN=www --host www.example.com --out {label}.csr")
    verify_request(f"{label}.csr")
    key(f"selfsign {label} --subject CN=Root --ca --out {label}.crt")
    key(f"cert import {label}.crt --label {label} --key {label}")
    key(f"issue {label} {label}.csr --days 1 --out out")
    verify_certificate("out", f"{label}.crt")
    key(f"cert export {label} --out out")
    same("out", f"{label}.crt")


def rows(digest: str = "sha256") -> Iterator[Row]:
    """`digest` is the hash for OAEP."""
    yield "generate aes", lambda: [generates_secret("aes", size) for size in (128, 192, 256)]
    yield "generate generic", lambda: generates_secret("generic", 256)
    yield "generate rsa", lambda: generates("rsa")
    yield from ((f"generate ec {curve}", lambda curve=curve: generates("ec", curve)) for curve in CURVES)
    yield from ((f"generate {kind}", lambda kind=kind: generates(kind)) for kind in ("ed25519", "x25519", "ml-dsa"))
    yield "generate, not sensitive", lambda: key("generate rsa --label x --attr sensitive=false")
    yield "generate, not private", lambda: key("generate ec --label y --attr public.private=false")
    yield "generate generic that encrypts", lambda: key("generate generic --label z --attr encrypt=true")
    yield from ((f"import {name}", lambda name=name: imports(name)) for name in FILES)
    yield "import public key", lambda: same(imported_public_key(), "P-384.pub")
    pss = "-pkeyopt rsa_padding_mode:pss"
    yield "sign rsa-pss", lambda: signs("rsa", "rsa.pub", "--algorithm rsa-pss", pss)
    yield "mac hmac", lambda: macs("hmac", SECRET, "HMAC")
    yield from ((f"encrypt aes-{mode}, 100 KB", lambda mode=mode: encrypts_stream(mode)) for mode in ("cbc", "ctr"))
    yield "encrypt aes-gcm", lambda: encrypts("data", "longest", "aes-gcm", lambda sealed: opened_gcm(sealed, SECRET))
    yield "encrypt aes-gcm, longer IV", lambda: key("encrypt data message --algorithm aes-gcm --iv-length 16 --out out")
    for name, ours, theirs in (
        ("rsa-oaep", f"rsa-oaep --hash {digest}", OAEP.format(digest, digest)),
        ("rsa-oaep, other mask", "rsa-oaep --mgf-hash sha1", OAEP.format("sha256", "sha1")),
        ("rsa-oaep, local padding", "rsa-oaep --mgf-hash sha1 --local-padding", OAEP.format("sha256", "sha1")),
        ("rsa-pkcs", "rsa-pkcs", ""),
    ):
        yield (
            f"encrypt {name}",
            lambda a=ours, b=theirs: encrypts("rsa-data", "message", a, lambda c: opened_with_rsa(c, b)),
        )
    for algorithm in ("aes-kwp", "aes-kw", "aes-gcm", "rsa-oaep", "rsa-aes"):
        for label in ("data", "hmac", *(() if algorithm in ("aes-kw", "rsa-oaep") else ("rsa", "P-256"))):
            yield f"wrap, unwrap {label} with {algorithm}", lambda a=label, b=algorithm: wraps(a, b, digest)
    yield from ((f"derive ecdh {curve}", lambda curve=curve: derives(curve)) for curve in CURVES)
    yield "derive hkdf", lambda: key("derive hmac --hkdf sha256 --out out")
    yield from ((f"csr, selfsign, issue, cert {each}", lambda each=each: certifies(each)) for each in ("rsa", "P-256"))
    yield "list, find, show, inventory", lambda: [*map(key, ("list", "find kek", "show kek", "inventory", "cert list"))]


def imported_public_key() -> bytes:
    key("import P-384.pub --label partner")
    return key("export partner").encode()


def table(title: str, tried: Iterable[Row]) -> dict[str, str]:
    """Make the files and keys that the rows need, run each row, and print the results."""
    require("openssl", "openssl")
    for name, how in FILES.items():
        shell(
            f"openssl genpkey -algorithm {how} -out {name}.pem && openssl pkey -in {name}.pem -pubout -out {name}.pub"
        )
    sizes = {"message": 40, "longest": 16_208, "large": 100_003}
    for name, content in {"secret": SECRET, "kek.bin": KEK, **{k: os.urandom(n) for k, n in sizes.items()}}.items():
        Path(name).write_bytes(content)
    imported = {
        "aes that wraps": "kek.bin --encoding raw --kind aes --label kek --for kek",
        "aes": "secret --encoding raw --kind aes --label data --extractable",
        "generic": "secret --encoding raw --kind generic --label hmac --extractable",
        "rsa that decrypts": "rsa.pem --label rsa-data --for data",
        "rsa that unwraps": "rsa.pem --label rsa-kek --for kek",
        "rsa that wraps": "rsa.pub --label rsa-kek --for kek",
    }
    first = [(f"import {name}", lambda line=line: key(f"import {line}")) for name, line in imported.items()]
    sys.stdout.write(f"\n{title}\n")
    results = {}
    for name, run in (*first, *tried):
        results[name] = _result(run)
        sys.stdout.write(f"  {name:40} {results[name]}\n")
        sys.stdout.flush()
    return results


def _result(run: Callable[[], object]) -> str:
    try:
        run()
    except Refused as refused:
        return str(refused)
    except AssertionError as failed:
        return f"FAILED: {' '.join(str(failed).split())[:400]}"
    return "done"
