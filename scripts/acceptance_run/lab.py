"""Starts a lab of the run's own, and describes it as an owner would describe an account."""

import os
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath

from acceptance_run.errors import Refused
from acceptance_run.programs import HSMCTL
from acceptance_run.site import Site
from hsmctl.base.private_files import write_private

_PROFILE = "acceptance-lab"


@contextmanager
def lab_site(base: Path, price: float, *, is_slow: bool) -> Iterator[Site]:
    """Yield the site of an empty lab. From then on this process knows no AWS profile but the lab's."""
    for name in [name for name in os.environ if name.startswith(("AWS_", "HSMCTL_")) and name != "HSMCTL_SOFTHSM"]:
        del os.environ[name]
    os.environ.update(
        HSMCTL_LAB_HOME=str(base / "lab"),
        HSMCTL_STATE_HOME=str(base / "state"),
        HSMCTL_CONFIG=str(base / "config.toml"),
        AWS_CONFIG_FILE=str(base / "aws-config"),
        AWS_SHARED_CREDENTIALS_FILE=os.devnull,
        AWS_EC2_METADATA_DISABLED="true",
    )
    _lab("reset", "--yes")  # what a killed run has left
    try:
        _lab("up", "--empty", "--closed-groups", "--zones", "2", *(("--slow",) if is_slow else ()))
        write_private(base / "aws-config", _lab("context", _PROFILE, "--aws-profile").encode())
        context = tomllib.loads(_lab("context", _PROFILE))["context"][_PROFILE]
        if not context.get("clients", [{}])[0].get("host"):
            raise Refused("the lab has no client host; install OpenSSH's server")
        client = context["clients"][0]
        yield Site(
            profile=_PROFILE,
            region=context["region"],
            subnets=list(context["subnets"].values()),
            hardware_roots=context["hardware_roots"],
            host=client["host"],
            source=client["source"],
            ssh_config=context["ssh_config"],
            sdk=str(PurePosixPath(client["cli"]).parents[1]),
            price=price,
        )
    finally:
        _lab("reset", "--yes")


def _lab(*words: str) -> str:
    ended = subprocess.run([HSMCTL, "lab", *words], capture_output=True, text=True, check=False)
    if ended.returncode:
        raise Refused(ended.stderr.strip())
    return ended.stdout
