"""Classifies a context's PKCS#11 tokens from the settings alone, without loading a library.

A token is either a CloudHSM cluster, reached through Client SDK 5, or another device such as SoftHSM. A context that
has only other devices works without AWS, so commands skip their AWS calls for it.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.base.settings import Context
    from hsmctl.base.settings.entries import TokenEntry


def is_cloudhsm_library(module: str) -> bool:
    """Return whether the path of a PKCS#11 library is that of Client SDK 5, by its file name."""
    return "cloudhsm" in module.rpartition("/")[2]


def is_cluster_token(entry: TokenEntry) -> bool:
    """Return whether a token is a CloudHSM cluster, by its `cluster` setting or by its library."""
    return bool(entry.cluster) or is_cloudhsm_library(entry.module)


def names_aws(context: Context) -> bool:
    """Return whether the context sets any of clusters, account, region and profile."""
    return bool(context.clusters or context.account_id or context.region or context.profile)


def has_only_tokens(context: Context) -> bool:
    """Return whether the context has tokens, and no setting that refers to AWS or to a cluster.

    Such settings include a crypto user (`user`), settings for single clusters (`cluster`), and the subnets and CA for
    new clusters.
    """
    if not context.tokens or any(map(is_cluster_token, context.tokens)):
        return False
    return not (names_aws(context) or context.user or context.cluster or context.subnets or context.customer_ca)
