"""Decides what a sync check reads, from its options and the context's settings. `checks.py` does the reading.

There are two kinds of source. Evidence is what others report about a cluster, in three levels: `control` (CloudWatch's
counts), `host` (users and policies from cloudhsm-cli on a client host) and `login` (also the keys of crypto users).
Replicas are tokens or single HSMs, whose keys are read directly and compared.

To PKCS#11 a whole cluster is one token, so reading that token says nothing about single HSMs and is no substitute for
the evidence. The lab is hsmctl's emulator, whose HSMs can be read as separate tokens.
"""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.base.errors import UsageError
from hsmctl.base.settings import Context
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.settings.tokens import has_only_tokens, is_cluster_token, names_aws
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.sync.rules.request import EACH_HSM, LAB_NODE, SyncRequest
from hsmctl.sync.rules.required_keys import RequiredUsers
from hsmctl.token.replicas import cluster_tokens

_OMIT_COMPARISON_OPTIONS = "leave out --replica, --deep, --require, --min-copies and the baseline options"


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """What one check reads."""

    levels: frozenset[EvidenceLevel] = frozenset()
    """The levels of evidence to read; empty if only replicas are compared."""
    each_hsm: bool = False
    """Whether the HSMs are read one by one through a client host; the evidence is read only if that fails."""
    compares: bool = False
    """Whether HSMs or tokens are compared over PKCS#11."""
    all_tokens: bool = False
    """Whether the comparison covers all tokens of the context, instead of the named ones or the cluster's."""


def choose_sources(context: Context, request: SyncRequest, cluster_id: str | None) -> Sources:
    """Return the sources of a check. The lab is checked like a real cluster, unless its HSMs are requested.

    `request.reads_tokens` means that an option such as --replica or --deep needs the keys to be read over PKCS#11. The
    first of these cases that applies decides:

    1. `--via each-hsm` reads the HSMs one by one. `--via control`, `host` or `login` reads that level of evidence and
    the levels below it. None of these can be combined with `reads_tokens`.

    2. Only replicas are compared with `--via lab-node`, with `reads_tokens`, or if there is no cluster to collect
    evidence about. `lab-node` needs `hsms_are_tokens`, which is true only in the lab.

    3. If the context has several tokens, they are compared and the evidence is read too.

    4. Otherwise only the evidence is read: all levels with `--client`, else the default ones.

    In cases 2 and 3, a context with several tokens compares all of them (`all_tokens`), with three exceptions:
    --replica names some (`request.names`), the context is the lab, or `reads_tokens` asks about a cluster that none of
    the tokens can be.

    Raises UsageError if the options do not fit together.

    Args:
        cluster_id: The cluster that the operator named; None if none was named.
    """
    via = request.via
    if via == EACH_HSM:
        if request.reads_tokens:
            raise UsageError(
                "--via each-hsm", "it only compares the key listings of one cluster", _OMIT_COMPARISON_OPTIONS
            )
        return Sources(levels=frozenset(EvidenceLevel), each_hsm=True)
    if via == LAB_NODE and not context.conveniences.hsms_are_tokens:
        raise UsageError("--via lab-node", "only the lab's HSMs can be read individually", "--via login")
    if via and via != LAB_NODE:
        if request.reads_tokens:
            raise UsageError(
                f"--via {via}", "the HSMs of a real cluster cannot be read individually", _OMIT_COMPARISON_OPTIONS
            )
        all_levels = list(EvidenceLevel)
        return Sources(levels=frozenset(all_levels[: all_levels.index(EvidenceLevel(via)) + 1]))
    has_several_tokens = _compares_tokens(context, cluster_id)
    # Replicas that --replica names, and the lab's HSMs, are compared instead of all tokens.
    all_tokens = has_several_tokens and not (request.names or context.conveniences.hsms_are_tokens)
    if request.reads_tokens and cluster_id and not cluster_tokens(context, cluster_id):
        all_tokens = False  # other tokens that agree say nothing about the named cluster
    if via or request.reads_tokens or not has_evidence(context, cluster_id):
        return Sources(compares=True, all_tokens=all_tokens)
    if has_several_tokens:
        return Sources(levels=default_levels(context), compares=True, all_tokens=all_tokens)
    return Sources(levels=frozenset(EvidenceLevel) if request.client else default_levels(context))


def has_evidence(context: Context, cluster_id: str | None) -> bool:
    """Return whether the context refers to a CloudHSM cluster, about which evidence can be collected.

    The first of these cases that applies decides:

    1. Yes outside the lab if the context has no token, or none that can be the named cluster (`cluster_tokens`). There
    is nothing else to check then.

    2. No if it has neither a client host nor the setting `clusters`.

    3. Yes if it has no tokens, or sets clusters, account, region or profile (`names_aws`). A client host alone is not
    enough beside tokens, because it may be there only to reach tokens outside AWS.

    4. Yes if its only token has a user, or comes with a setting that only a cluster needs, such as subnets
    (`has_only_tokens` is then false).

    5. Otherwise yes only if one of its tokens names a cluster or uses CloudHSM's library (`is_cluster_token`).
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
    """Return which crypto users must list their keys, and which need not, by one cluster's settings.

    The keys of `count_only_users` may just be counted, and `retired_users` are meant to stay locked.
    """
    return RequiredUsers.of(context.checked_users, (*context.count_only_users, *context.retired_users))
