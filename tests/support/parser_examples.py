"""Valid inputs of each parser in `parsers.py`, from which tests and the fuzzer make damaged ones."""

import base64
import json
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import serialization as forms
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from support.host.scripted_terminal import PROMPT

from hsmctl.key.io.jwk import write_jwk

_ROOT = Path(__file__).parents[2]
_STATE = _ROOT / "tests/data/state/0.1.0-1/state"
_EC = ec.derive_private_key(1, ec.SECP256R1())
_EDWARDS = ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32))

SSH_OPTIONS = """\
hostname ip-10-0-1-17.eu-central-1.compute.internal
user ops
port 2222
identityfile ~/.ssh/id_%h
userknownhostsfile ~/.ssh/known_hosts /dev/null
proxyjump ops@[2001:db8::1]:22,ssh://bastion
proxycommand nc %h %p
connecttimeout 10
identityagent ${HOME}/agent
"""
_KNOWN_HOSTS = "*.internal,!db? ssh-ed25519 AAAA\n@revoked * ssh-rsa AAAA\n|1|c2FsdA==|aGFzaA== ssh-rsa AAAA\n"
_CLIENT = '{"clusters":[{"cluster":{"hsm_ca_file":"/ca","servers":[{"hostname":"10.0.1.10"}],"options":{}}}]}'
_INSTALLATION = f"time 1760000000\nfile 644 {base64.b64encode(_CLIENT.encode()).decode()} /e/a.cfg\nversion a 5.16\n"
_AUDIT_ENTRY = """\
Time: 12/19/17 21:01:17.140812, usecs:1513717277140812
Sequence No : 0x{}
Opcode : CN_GENERATE_KEY_PAIR (0x19)
Response : 0:HSM Return: SUCCESS
User Name : crypto_user
User Type : CN_CRYPTO_USER (1)
Priv/Secret Key Handle : 131079
Public Key Handle : 131078

"""
_ANSWERS = (
    '{"hsms":[{"serial-number":"1","firmware-version-major":"2"}],"path":"/t","mtls-enforcement-level":"none"}',
    '{"users":[{"username":"a","role":"admin","locked":"false","mfa":[{"status":"enabled"}],"quorum":[]}]}',
    '{"trust_anchors":[{"certificate-reference":"0x01","cluster-coverage":"full"}],"user":2,"quorum":"1"}',
    '{"tokens":[{"username":"a","service":"user","approvals-required":{"value":2},"number-of-approvals":0}]}',
    '{"matched_keys":[{"key-reference":"0x1","key-info":{"key-owners":[{"username":"a"}],"cluster-coverage":"full"},'
    '"attributes":{"label":"k","token":true}}],"total_key_count":2,"next_token":"1"}',
)
_LISTING = (
    '{"keys":[{"class":4,"id":"01","label":"6b","key_type":31,"bits":256,"ec_params":null,"attributes":5,"unknown":0,'
    '"material":null,"proof":{"kind":"digest","value":"00","how":"encrypt","reason":""}}]}'
)
_BUNDLE = (
    '{"v":1,"cluster_id":"c","service":"user","says":"s","asked_by":"a","needs":2,"expires_at":"2026-01-01T00:00:00Z",'
    '"token":{"token":"AA==","signatures":[{"username":"a","signature":"AA=="}]},"approvers":{"a":"key"}}'
)
_NAMES = (
    "pkcs11:token=hsm1;slot-id=0;id=%01;object=db%20kek;type=secret-key?module-path=/lib.so&x-fingerprint=00",
    *("id:01ab", "fingerprint:00ff", "tls:[::1]:2223", "ssh:app1:/lib.so?token=a&slot=1&env=A=b"),
)


@cache
def examples() -> Mapping[str, list[bytes]]:
    """The inputs by parser. A form feed separates what a terminal prints after each line of input."""
    answers = [f'\x1b[0m{{"error_code":0,"data":{data}}}\r\n' for data in _ANSWERS]
    found = {
        "cli-output": [*answers, '{"error_code":1,"data":"Quorum Failed"}', 'Error: "no connection"'],
        "cli-prompt": [f"Enter password: \fConfirm password:\f{answers[1]}{PROMPT}", "sh: cli: not found\n"],
        "audit-log": ["".join(map(_AUDIT_ENTRY.format, (1, 2, 5)))],
        "frame": [_LISTING, b'\0\0\0\x08{"id":1}'],
        "ssh-answer": [SSH_OPTIONS, _KNOWN_HOSTS, _CLIENT, _INSTALLATION, _host_certificate()],
        "uri": _NAMES,
        "jwk": map(json.dumps, _web_keys()),
        "der": _key_files(),
        "scenario": [path.read_text() for path in sorted(_ROOT.glob("hsmctl/lab/scenarios/*.toml"))],
        "journal": [_last_operation()],
        "bundle": [_BUNDLE],
    }
    return {name: [one.encode() if isinstance(one, str) else one for one in each] for name, each in found.items()}


def _host_certificate() -> bytes:
    draft = forms.SSHCertificateBuilder().public_key(_EC.public_key()).type(forms.SSHCertificateType.HOST)
    signed = draft.valid_principals([b"app1"]).valid_after(0).valid_before(2**33).sign(_EDWARDS)
    return base64.b64decode(signed.public_bytes().split()[1])


def _web_keys() -> Iterator[object]:
    yield {**write_jwk(_EC.public_key()), "d": "AQ"}
    yield {"keys": [{**write_jwk(_EDWARDS.public_key()), "d": "A" * 43}]}
    yield {"kty": "oct", "alg": "A128GCM", "k": "A" * 22}
    yield {"kty": "RSA", "n": "DKE", "e": "EQ", "d": "AZ0", "p": "PQ", "q": "NQ"}


def _key_files() -> Iterator[bytes]:
    certificate = x509.load_pem_x509_certificate(min(_STATE.glob("ceremony/*/anchor.pem")).read_bytes())
    for encoding in (forms.Encoding.DER, forms.Encoding.PEM):
        yield certificate.public_bytes(encoding)
        for key in (_EC, _EDWARDS):
            yield key.private_bytes(encoding, forms.PrivateFormat.PKCS8, forms.NoEncryption())
            yield key.public_key().public_bytes(encoding, forms.PublicFormat.SubjectPublicKeyInfo)
    yield _EC.public_key().public_bytes(forms.Encoding.OpenSSH, forms.PublicFormat.OpenSSH)
    yield encode_dss_signature(2**255, 3)


def _last_operation() -> bytes:
    records = (_STATE / "journal.jsonl").read_bytes()
    return records[records.rindex(b'{"v":1,"kind":"operation-started"') :]
