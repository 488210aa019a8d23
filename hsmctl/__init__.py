"""hsmctl, the operator's console for AWS CloudHSM; importing this module loads nothing else."""

__version__ = "0.12.0"
