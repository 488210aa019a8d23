"""Decides what a sync check reads, from its options and the context's settings. `checks.py` does the reading.

There are two kinds of source. Evidence is what others report about a cluster, in three levels: `control` (CloudWatch's
counts), `host` (users and policies from cloudhsm-cli on a client host) and `login` (also the keys of crypto users).
Replicas are tokens or single HSMs, whose keys are read directly and compared.

To PKCS#11 a whole cluster is one token, so reading that token says nothing about single HSMs and is no substitute for
the evidence.
"""

from dataclasses import dataclass, replace

from hsmctl.base.errors import UsageError
from hsmctl.base.settings import Context
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.settings.tokens import has_only_tokens, is_cluster_token, names_aws
from hsmctl.sync.rules.checking.request import EACH_HSM, LAB_NODE, SyncRequest
from hsmctl.sync.rules.checking.required_keys import RequiredUsers
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.token.replicas import cluster_tokens

_OMIT_COMPARISON_OPTIONS = "leave out --replica, --deep, --require, --min-copies and the baseline options"


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """What one check reads."""

    levels: frozenset[EvidenceLevel] = frozenset()
    """The levels of evidence to read; empty if only replicas are compared."""
    each_hsm: bool = False
    """Whether the HSMs are read one by one through a client host."""
    compares: bool = False
    """Whether HSMs or tokens are compared over PKCS#11."""
    all_tokens: bool = False
    """Whether the comparison covers all tokens of the context, instead of the named ones or the cluster's."""
    other_tokens: bool = False
    """Whether the context's tokens need a comparison of their own, because an option compares something else."""


def choose_sources(context: Context, request: SyncRequest, cluster_id: str | None) -> Sources:
    """Return the sources of a check. The lab is checked like a real cluster, unless its HSMs are requested.

    The plain check reads the cluster's evidence, and compares the context's tokens if there are several. `--via
    each-hsm` and the options that read keys over PKCS#11 (`request.reads_tokens`) add a comparison to that. Only
    `--replica` and the other values of `--via` replace it, because they name what to read.

    Raises UsageError if the options do not fit together.

    Args:
        cluster_id: The cluster that the operator named; None if none was named.
    """
    _check_options(context, request)
    via = request.via
    all_levels = list(EvidenceLevel)
    if via in all_levels:
        return Sources(levels=frozenset(all_levels[: all_levels.index(EvidenceLevel(via)) + 1]))
    if via == LAB_NODE or request.names:
        return Sources(compares=True)
    plain = _plain_sources(context, cluster_id)
    if request.client and plain.levels:
        plain = replace(plain, levels=frozenset(all_levels))
    if via == EACH_HSM:
        other_tokens = plain.all_tokens and not request.skips_tokens
        return Sources(levels=frozenset(all_levels), each_hsm=True, other_tokens=other_tokens)
    if not request.reads_tokens:
        return plain
    if cluster_id and not cluster_tokens(context, cluster_id):  # tokens that agree say nothing about this cluster
        return Sources(levels=plain.levels, compares=True, other_tokens=plain.all_tokens)
    return replace(plain, compares=True)


def levels_beside_tokens(
    context: Context, request: SyncRequest, levels: frozenset[EvidenceLevel]
) -> frozenset[EvidenceLevel]:
    """Return which of these levels are read beside a comparison, by one cluster's settings.

    Without a client host, the plain check reads only the counts and asks for a host. Options that read the tokens add
    to the same counts, and need none.
    """
    has_host = request.client or has_client_host(context) or context.conveniences.hsms_are_tokens
    if request.reads_tokens and not has_host:
        return levels & {EvidenceLevel.CONTROL}
    return levels


def _check_options(context: Context, request: SyncRequest) -> None:
    via = request.via
    if via == LAB_NODE and not context.conveniences.hsms_are_tokens:
        raise UsageError("--via lab-node", "only the lab's HSMs can be read individually", "--via login")
    if via in (None, LAB_NODE) or not request.reads_tokens:
        return
    why = "the HSMs of a real cluster cannot be read individually"
    if via == EACH_HSM:
        why = "it only compares the key listings of one cluster"
    raise UsageError(f"--via {via}", why, _OMIT_COMPARISON_OPTIONS)


def _plain_sources(context: Context, cluster_id: str | None) -> Sources:
    """Return what a check without options reads."""
    has_several_tokens = _compares_tokens(context, cluster_id)
    all_tokens = has_several_tokens and not context.conveniences.hsms_are_tokens
    if not has_evidence(context, cluster_id):
        return Sources(compares=True, all_tokens=all_tokens)
    return Sources(levels=default_levels(context), compares=has_several_tokens, all_tokens=all_tokens)


def has_evidence(context: Context, cluster_id: str | None) -> bool:
    """Return whether the context refers to a CloudHSM cluster, about which evidence can be collected.

    A client host alone is not enough beside tokens, because it may be there only to reach tokens outside AWS.
    """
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


def default_levels(context: Context) -> frozenset[EvidenceLevel]:
    """Return the levels of evidence that are read if no option chooses them.

    These are all levels if a client host or a token reaches the HSMs, and otherwise only CloudWatch's counts.
    """
    if has_client_host(context) or context.conveniences.hsms_are_tokens or any(map(is_cluster_token, context.tokens)):
        return frozenset(EvidenceLevel)
    return frozenset({EvidenceLevel.CONTROL})


def is_only_counted(context: Context) -> bool:
    """Return whether nothing reaches the cluster's HSMs, and the setting `count_only` accepts that."""
    return context.count_only and EvidenceLevel.HOST not in default_levels(context)


def _compares_tokens(context: Context, cluster_id: str | None) -> bool:
    """Return whether the context has several tokens to compare, unless all belong to other clusters."""
    if len(context.tokens) < 2:
        return False
    return cluster_id is None or any(token.cluster in ("", cluster_id) for token in context.tokens)


def required_users(context: Context) -> RequiredUsers:
    """Return which crypto users must list their keys, and which need not, by one cluster's settings."""
    required = RequiredUsers.of(context.checked_users, context.excused_users)
    return replace(required, is_only_counted=is_only_counted(context))
