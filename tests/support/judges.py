"""The outside programs and parsers that judge what hsmctl makes. Each function fails unless its judge accepts.

Several judges exit with 0 for a bad input, so tests ask them only here; `tests/test_judges.py` feeds each one.
The JSON schemas are in `schema_check.py`.
"""

import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

_WITHOUT_START_FILES = {"sh": (), "bash": ("--norc",), "zsh": ("-f",), "fish": ("--no-config",), "tcsh": ("-f",)}
SHELLS = tuple(_WITHOUT_START_FILES)
_QUOTED = r'"(?:[^"\\]|\\.)*"'
_MISMATCH = re.compile(r"time: \w+,\s+exp:")


class Rejected(AssertionError):
    """A judge has not accepted its input."""


def installed(program: str) -> str:
    """Return the path of a program, or skip the test."""
    path = shutil.which(program, path=f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    if path is None:
        pytest.skip(f"{program} is not installed")
    return path


def _ask(program: str, *words: str | Path, stdin: bytes = b"", says: str = "", codes=(0,), **how) -> str:
    """Return both outputs of a program, which must have one of the exit codes and say that text."""
    command = [installed(program), *words]
    ran = subprocess.run(command, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False, **how)
    output = ran.stdout.decode(errors="replace")
    if ran.returncode not in codes or says not in output:
        raise Rejected(f"{command}: exit {ran.returncode}\n{output}")
    return output


def verify_request(request: str | bytes) -> str:
    """Check the signature of a CSR, given as a file or as bytes, and return its text. OpenSSL 3.0 exits with 0."""
    pem = request if isinstance(request, bytes) else Path(request).read_bytes()
    return _ask("openssl", "req", "-verify", "-noout", "-text", stdin=pem, says="verify OK")


def verify_certificate(file: str, root: str, options: str = "") -> None:
    """Check a chain up to this root alone, and the root's own signature, which OpenSSL would take on trust."""
    _ask("openssl", "verify", "-check_ss_sig", "-trusted", root, *options.split(), file)


def is_certificate_valid(file: str, root: str, options: str = "") -> bool:
    """For tests that compare hsmctl's verdict with OpenSSL's. A file that cannot be read gives no verdict."""
    try:
        verify_certificate(file, root, options)
    except Rejected as rejected:
        if "verification failed" not in str(rejected):
            raise
        return False
    return True


def verify_signature(message: str | Path, signature: str, public_key: str, options: str = "-digest sha256") -> None:
    """The first three are files. The options are those of `openssl pkeyutl`."""
    files = ("-inkey", public_key, "-in", message, "-sigfile", signature)
    _ask("openssl", "pkeyutl", "-verify", "-pubin", "-rawin", *files, *options.split())


def verify_jar(jar: str | Path, trust: str = "") -> str:
    """Return jarsigner's report. With the options of a trust store, it is strict. An unsigned jar exits with 0."""
    strictly = ["-strict", *trust.split()] if trust else []
    report = _ask("jarsigner", "-verify", "-verbose", "-certs", *strictly, jar, says="jar verified.")
    if "unsigned entries" in report:
        raise Rejected(report)
    return report


def rule_mismatches(test_file: Path) -> str:
    """Return how the results of Prometheus's rules differ from what a file of promtool expects; empty if not at all."""
    output = _ask("promtool", "test", "rules", test_file.name, cwd=test_file.parent, codes=(0, 1))
    own_words = re.sub(_QUOTED, "", output)
    if re.search(r", err:|error|WARNING", own_words) or "error expanding template" in output:
        raise Rejected(output)
    if "SUCCESS" in own_words:
        return ""
    if not _MISMATCH.search(own_words):
        raise Rejected(output)
    return output


def metric_families(text: str) -> list:
    """Parse a scrape. The parser accepts a doubled series, of which Prometheus keeps only one value."""
    families = list(text_string_to_metric_families(text))
    series = Counter(
        (sample.name, *sorted(label for label in sample.labels.items() if label[1]))
        for family in families
        for sample in family.samples
    )
    if doubled := [name for name, count in series.items() if count > 1]:
        raise Rejected(f"doubled series: {doubled}")
    return families


def verify_units(*units: Path) -> None:
    """Systemd exits with 0 for a setting that it ignores, and also complains about the units of this machine."""
    output = _ask("systemd-analyze", "verify", *units)
    if any(unit.name in output for unit in units):
        raise Rejected(output)


def verify_template(template: Path, region: str) -> None:
    _ask("cfn-lint", template, "--regions", region)


def shell_output(shell: str, script: str, home: Path) -> str:
    """Run a script in a home, which is also first on the PATH. fish exits with 0 for a syntax error."""
    environment = os.environ | {"HOME": str(home), "PATH": f"{home}:{os.environ['PATH']}"}
    command = [installed(shell), *_WITHOUT_START_FILES[shell], "-c", script]
    ran = subprocess.run(command, cwd=home, env=environment, input="", capture_output=True, text=True, check=False)
    if ran.returncode or ran.stderr:
        raise Rejected(f"{shell}: exit {ran.returncode}\n{ran.stdout}{ran.stderr}")
    return ran.stdout
