"""What a plain `sync check` reads in a context: the cluster's own evidence, the context's tokens, or both.

To PKCS#11 a whole cluster is one token, so a token says nothing about single HSMs and never replaces the evidence.
"""

from __future__ import annotations

from collections.abc import Sequence

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings import Context
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.settings.tokens import has_only_tokens, is_cluster_token, names_aws
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.token.replicas import cluster_tokens, no_entry, no_token_error


def has_evidence(context: Context, cluster_id: str | None) -> bool:
    """Whether the context has a cluster to ask. Client hosts may also be there only for tokens outside AWS."""
    has_token = bool(cluster_tokens(context, cluster_id) if cluster_id else context.tokens)
    if not (has_token or context.conveniences.hsms_are_tokens):
        return True
    if not (context.clients or context.clusters):
        return False
    if not context.tokens or names_aws(context):
        return True
    if len(context.tokens) == 1 and (context.tokens[0].user or not has_only_tokens(context)):
        return True  # the library may be a cluster's under any name, and one token has nothing to be compared with
    return any(map(is_cluster_token, context.tokens))


def plain_levels(context: Context) -> frozenset[EvidenceLevel]:
    """The evidence that is read unless an option chooses it; only AWS's counts, if nothing leads to the HSMs."""
    if has_client_host(context) or context.conveniences.hsms_are_tokens or any(map(is_cluster_token, context.tokens)):
        return frozenset(EvidenceLevel)
    return frozenset({EvidenceLevel.CONTROL})


def compares_tokens(context: Context, cluster_id: str | None) -> bool:
    """Whether the context has several tokens to compare, unless they all belong to other clusters than the named."""
    if len(context.tokens) < 2:
        return False
    return cluster_id is None or any(token.cluster in ("", cluster_id) for token in context.tokens)


def check_has_token(context: Context, cluster_id: str) -> None:
    """Refuse a check of a cluster that would read only tokens, none of which is the cluster's."""
    if not (context.conveniences.hsms_are_tokens or cluster_tokens(context, cluster_id)):
        raise no_token_error(context, cluster_id, no_entry(cluster_id))


def joined_exit(comparison: ExitCode, evidence: Sequence[ExitCode]) -> ExitCode:
    """The exit code of a comparison of tokens together with the checks of their clusters."""
    if ExitCode.NO in evidence:
        return ExitCode.NO
    if comparison is ExitCode.OK and any(code is not ExitCode.OK for code in evidence):
        return ExitCode.PARTIAL
    return comparison
