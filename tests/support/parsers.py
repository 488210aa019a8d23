"""The parsers that hsmctl has of its own, each with what must hold for any input.

A parser returns a result or raises the error that its callers expect. The tests and the fuzzer share this table.
"""

import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from random import Random

from support.host.scripted_terminal import ScriptedTerminal
from support.parser_examples import SSH_OPTIONS

from hsmctl.agent.frame import LIMIT, Malformed, read_frame, write_frame
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import HsmctlError
from hsmctl.base.secret import Secret
from hsmctl.change.rules.summary import summarize
from hsmctl.cluster.rules import audit_log
from hsmctl.host.io import cli_answers, client_setup, ssh_certificate, ssh_config
from hsmctl.host.io import ssh_host_key as known_hosts
from hsmctl.host.io.cli_answers import answer
from hsmctl.host.io.cli_prompt import PASSWORD, CliDialog
from hsmctl.host.io.host_files import parse_configuration
from hsmctl.host.rules.quorum import bundle_text, parse_bundle
from hsmctl.key.io.jwk import parse_jwk
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.lab_client import scenario
from hsmctl.state.io import journal_lines
from hsmctl.token.io.address import parse_address
from hsmctl.token.io.agent_requests import parse_keys
from hsmctl.token.io.ecdsa import SignatureVerifier
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import Uri

_AWKWARD = (
    *(b"", b"null", b"true", b"[]", b"{}", b'""', b"[[]]", b"[null]", b'{"a":1}', b'"AA"', b'"AQ"', b'"\\ud800"'),
    *(b"0", b"-1", b"1.5", b"1e999", b"nan", b"inf", b"NaN", b"9" * 19, b"9" * 5000, b"[" * 2000, b"*?" * 12 + b"x"),
    *(b"\x00", b"\xff", b"\n", b"\x1b[", b"%", b"~nobody-at-all", "é".encode(), "²".encode(), "٣".encode()),
)
_VALUE = re.compile(rb'"[^"]*"|\[[^\[\]]*\]|\{[^{}]*\}|[\w.+/~-]+')
_SECRET = Secret("correct horse")
_HOST = ssh_config.SshAddress(host="app1")
_SETTINGS = ssh_config._build_settings(_HOST, ssh_config._parse_options(SSH_OPTIONS), None, None)
_ANSWERS = ("hsms", "users", "anchors", "enforcement", "quorum_tokens", "quorum_values", "token_path")


def damaged(data: bytes, chance: Random) -> bytes:
    """The data with one value replaced by an awkward one, with one byte changed, or cut off."""
    place, how = chance.randrange(len(data) + 1), chance.randrange(10)
    if how == 0:
        return data[:place]
    value = _VALUE.search(data, place)
    if value and how > (2 if data.isascii() else 7):
        return data[: value.start()] + chance.choice(_AWKWARD) + data[value.end() :]
    return data[:place] + chance.randbytes(1) + data[place + 1 :]


def _result(parse, *given):
    """The result of a parser; None if it refuses its input."""
    with suppress(HsmctlError):
        return parse(*given)
    return None


def _cli_output(data: bytes) -> None:
    found = _result(answer, "a command", data.decode(errors="replace"))
    if found is None:
        return
    for name in _ANSWERS:
        _result(getattr(cli_answers, name), found)
    pages = cli_answers.KeyPages()
    _result(pages.take, found)
    assert _result(pages.take, found) is None, "a page that repeats must end the list"
    for entry in pages.entries.values():
        assert cli_answers.reported_key(entry).coverage != "full" or "full" in json.dumps(entry)


def _cli_prompt(data: bytes) -> None:
    texts = data.decode(errors="replace").split("\f")
    smallest_piece = 1 + len(data) // 256  # each piece costs a search of up to 4 KiB
    terminal = ScriptedTerminal(texts, smallest_piece + len(data) % 200)
    _result(CliDialog(terminal, SystemClock(), 1).ask, "login", {PASSWORD: _SECRET})
    for text, _ in zip(texts, terminal.sent[1:], strict=False):
        assert ":" in text, "the password was sent without a question"


def _audit_log(data: bytes) -> None:
    entries = []
    for text in data.decode(errors="replace").split("\n\n"):
        with suppress(ValueError):
            entries.append(audit_log.parse_audit_entry(text))
    for gap in audit_log.find_missing_entries(entries):
        assert not any(gap.first <= entry.sequence <= gap.last for entry in entries)


def _frame(data: bytes) -> None:
    with suppress(Malformed):
        read_frame(BytesIO(data).read, LIMIT)
    with suppress(Malformed):
        message, again = read_frame(BytesIO(len(data).to_bytes(4) + data).read, LIMIT), BytesIO()
        write_frame(again.write, message)
        assert json.dumps(read_frame(BytesIO(again.getvalue()).read, LIMIT)) == json.dumps(message)
        parse_keys(message, "a vendor")


def _ssh_answer(data: bytes) -> None:
    text = data.decode(errors="replace")
    options = ssh_config._parse_options(data.decode(errors="surrogateescape"))
    _result(ssh_config._build_settings, _HOST, options, None, None)
    _result(parse_configuration, "a file", text)
    list(known_hosts._matching_lines(_SETTINGS, text, None))
    lines = [line.split(" ", 3) for line in text.splitlines()]
    _result(list, client_setup._components(lines, "/opt/cloudhsm/etc"))
    _result(client_setup._host_time, lines)
    ssh_certificate.plain_key(data)
    if certificate := ssh_certificate.parse_certificate(data):
        ssh_certificate.authority(certificate)
        ssh_certificate.validity_problem(certificate)
        assert ssh_certificate.host_problem(certificate, data, "another host")


def _uri(data: bytes) -> None:
    text = data.decode(errors="surrogateescape")
    _result(KeyName.parse, text)
    _result(parse_address, text)
    if uri := _result(Uri.parse, text):
        assert Uri.parse(str(uri)) == uri


def _jwk(data: bytes) -> None:
    _result(parse_jwk, data)


def _der(data: bytes) -> None:
    formats = KeyFormats()
    for kind in ("auto", "aes"):
        _result(formats.parse, data, kind, lambda: _SECRET)
    _result(formats.parse_peer, data)
    SignatureVerifier().certify(data)
    if raw := _result(formats.raw_signature, data):
        assert formats.der_signature(raw) == data


def _scenario(data: bytes) -> None:
    found = _result(scenario.parse, data.decode(errors="replace"))
    for step in found.steps if found else ():
        assert not isinstance(step, scenario.Wait) or 0 <= (step.seconds or 0) < 1e9, "no clock can wait so long"


def _journal(data: bytes) -> None:
    records = (_result(journal_lines.parse_line, line, Path()) for line in data.splitlines())
    for operation in summarize(filter(None, records)).operations:
        assert operation.target.endswith(operation.confirmation)
        assert all(isinstance(text, str) for text in (operation.plan.title, *operation.found.values()))


def _bundle(data: bytes) -> None:
    if bundle := _result(parse_bundle, data.decode(errors="replace")):
        assert bundle_text(parse_bundle(bundle_text(bundle))) == bundle_text(bundle)
        bundle.with_signatures_from(bundle)


PARSERS: Mapping[str, Callable[[bytes], None]] = {
    "cli-output": _cli_output,
    "cli-prompt": _cli_prompt,
    "audit-log": _audit_log,
    "frame": _frame,
    "ssh-answer": _ssh_answer,
    "uri": _uri,
    "jwk": _jwk,
    "der": _der,
    "scenario": _scenario,
    "journal": _journal,
    "bundle": _bundle,
}
