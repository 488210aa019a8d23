"""The labels of keys that belong to KMS."""

from __future__ import annotations


def is_kms_label(label: str) -> bool:
    """Whether this is the label of a key store's key: KMS writes the ARN of its key there (KMS developer guide)."""
    return label.startswith("arn:aws") and ":kms:" in label
