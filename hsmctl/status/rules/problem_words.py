"""Words a problem for somebody who is paged: what is wrong and where, and a command that runs on any machine."""

from __future__ import annotations

from collections.abc import Mapping

from hsmctl.base.command import Command, ShellContext, advice_in_one_line, for_cluster, in_context, join_text
from hsmctl.base.text_format import list_names, printable
from hsmctl.status.rules.problem import Problem

UNNAMED_CONTEXT = "default"
"""The label `context` without a context. Prometheus drops an empty label, and a dashboard could not choose it."""


def what_is_wrong(problem: Problem) -> str:
    """Return the problem's sentence in one line, with its HSMs and its client if it does not name them."""
    sentence = problem.says.removesuffix(".")
    places = []
    if problem.client and problem.client not in sentence:
        places.append(problem.client)
    if not any(hsm_id in sentence for hsm_id in problem.hsms):
        places += problem.hsms
    if places:
        sentence += f" ({list_names(places)})"
    return printable(sentence)


def what_to_do(problem: Problem, labels: Mapping[str, str]) -> str:
    """Return the problem's next step in one line. If that has no command, it ends with `status`.

    Args:
        labels: The labels of the problem's region, whose context and region each command gets.
    """
    cluster_id = problem.cluster.cluster_id if problem.cluster else None
    step = problem.next_step
    advice = str(step)
    if not step.shell_line:
        advice = join_text("; see ", (step.says.removesuffix("."), Command("status", cluster=cluster_id)))
    advice = in_context(for_cluster(advice, cluster_id), _shell_context(labels))
    return printable(advice_in_one_line(advice))


def _shell_context(labels: Mapping[str, str]) -> ShellContext:
    context = labels.get("context", UNNAMED_CONTEXT)
    region = {"--region": labels.get("region", "")}
    if context == UNNAMED_CONTEXT:
        return ShellContext(options=region, aws_options=region)
    return ShellContext(options={"--context": context, **region}, aws_options=region)
