"""A SoftHSM folder with one token, for tests that need a real PKCS#11 module."""

import subprocess
from pathlib import Path

from hsmctl.lab.hsm.softhsm import module_path

MODULE = str(module_path())
USER = "ops_cu"
PASSWORD = "a password"
LABEL = "replica"


def make_token(folder: Path, *labels: str) -> Path:
    """The configuration file of a new SoftHSM folder with one or more tokens; their PIN is `ops_cu:a password`."""
    (folder / "tokens").mkdir(parents=True)
    configuration = folder / "softhsm2.conf"
    configuration.write_text(f"directories.tokendir = {folder / 'tokens'}\n")
    for label in labels or (LABEL,):
        command = ["softhsm2-util", "--init-token", "--free", "--label", label, "--so-pin", "12345678"]
        subprocess.run(
            [*command, "--pin", f"{USER}:{PASSWORD}"],
            env={"SOFTHSM2_CONF": str(configuration), "PATH": "/usr/bin:/bin"},
            check=True,
            capture_output=True,
        )
    return configuration
