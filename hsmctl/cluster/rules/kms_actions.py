"""The actions of KMS in hsmctl's IAM policies."""

from __future__ import annotations

REQUEST_TAG = "hsmctl:request"
"""The tag by which a new KMS key is found if the answer to its creation is lost."""
READ = (
    "kms:DescribeKey",
    "kms:GetKeyLastUsage",
    "kms:GetPublicKey",
    "kms:ListAliases",
    "kms:ListKeys",
    "kms:ListResourceTags",
)
STORES = (
    "kms:ConnectCustomKeyStore",
    "kms:CreateCustomKeyStore",
    "kms:DisconnectCustomKeyStore",
    "kms:UpdateCustomKeyStore",
)
KEYS = (
    "kms:CancelKeyDeletion",
    "kms:CreateAlias",
    "kms:CreateKey",
    "kms:DisableKey",
    "kms:EnableKey",
    "kms:GetParametersForImport",
    "kms:ImportKeyMaterial",
    "kms:TagResource",
)
