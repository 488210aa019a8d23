"""What the owner lends to the run."""

from dataclasses import dataclass

USUAL_SDK = "/opt/cloudhsm"


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """An account, its subnets and a spare host. Paths are absolute, because a later start cleans up from anywhere."""

    profile: str
    region: str
    """Empty for the region of the profile."""
    subnets: list[str]
    hardware_roots: list[str]
    host: str
    """The host's name for ssh."""
    source: str
    """The host in AWS: its instance, interface or address."""
    ssh_config: str
    """Empty for ssh's own files."""
    sdk: str
    """The folder of the Client SDK on the host."""
    price: float
    """USD for one HSM and hour."""

    @property
    def cli(self) -> str:
        return f"{self.sdk}/bin/cloudhsm-cli"

    @property
    def config_folder(self) -> str:
        return f"{self.sdk}/etc"
