"""What the settings alone say about a context's tokens: which are CloudHSM, and whether AWS is needed beside them."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.base.settings import Context
    from hsmctl.base.settings.entries import TokenEntry


def is_cloudhsm_library(module: str) -> bool:
    """Whether the path of a PKCS#11 library is that of Client SDK 5, by its file name."""
    return "cloudhsm" in module.rpartition("/")[2]


def is_cluster_token(entry: TokenEntry) -> bool:
    """Whether a token is a CloudHSM cluster, named or not."""
    return bool(entry.cluster) or is_cloudhsm_library(entry.module)


def names_aws(context: Context) -> bool:
    """Whether the context says where its clusters are. One that has only tokens works without AWS."""
    return bool(context.clusters or context.account_id or context.region or context.profile)


def has_only_tokens(context: Context) -> bool:
    """Whether the context has tokens, and no setting that speaks of AWS or of a cluster."""
    if not context.tokens or any(map(is_cluster_token, context.tokens)):
        return False
    return not (names_aws(context) or context.user or context.cluster or context.subnets or context.customer_ca)
