"""`iam policy`: print the IAM policy that a role needs."""

from __future__ import annotations

import json
from dataclasses import dataclass

import click

from hsmctl.aws.partition import partition_of
from hsmctl.base.errors import UsageError
from hsmctl.base.secret import aws_source
from hsmctl.base.state_url import state_url
from hsmctl.cli.parameters import Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.cluster.password_policy import password_statements
from hsmctl.cluster.rules.iam_policy import PolicyRole, PolicyScope, Statement, policy, state_statements
from hsmctl.cluster.rules.iam_warnings import policy_warnings


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """A role's policy."""

    role: str
    statements: tuple[Statement, ...]


@verb(
    "policy",
    "hsmctl iam policy viewer",
    "hsmctl iam policy scaler --account 111122223333 --only cluster-a2b3c4d5e6f",
)
@click.argument("role", type=click.Choice([role.value for role in PolicyRole]))
@click.option("--account", metavar="ID", default="*", help="Limit the policy to this account.")
@click.option("--in", "within", metavar="REGION", default="*", help="Limit the policy to this region.")
@click.option("--only", metavar="CLUSTER", default="*", help="Limit the policy to this cluster, where IAM allows it.")
@click.option("--tag", cls=Rare, metavar="KEY", default="", help="Allow only backups and new clusters with this tag.")
@click.option(
    "--partition", cls=Rare, default="", help="AWS partition: aws, aws-us-gov or aws-cn. Default: that of the region."
)
@click.option(
    "--state", cls=Rare, metavar="s3://BUCKET/PREFIX", help="Allow this shared state. Default: that of the context."
)
@click.option(
    "--state-key", cls=Rare, metavar="ARN", default="*", help="Limit the policy to this KMS key of the shared state."
)
@click.option(
    "--sink",
    "sinks",
    cls=Rare,
    metavar="WHERE",
    multiple=True,
    help="Allow secretsmanager:NAME or ssm:NAME besides the passwords that the context names; can be repeated.",
)
def show_policy(
    session: Session,
    role: str,
    account: str,
    within: str,
    only: str,
    tag: str,
    partition: str,
    state: str | None,
    state_key: str,
    sinks: tuple[str, ...],
) -> int:
    """Print the least-privilege IAM policy of a role. Needs no AWS access."""
    partition = _partition(partition, within, session.stored.context.region or "", state_key)
    scope = PolicyScope(partition=partition, region=within, account=account, cluster=only, tag=tag)
    named = [source for sink in sinks if (source := aws_source(sink))]
    if len(named) < len(sinks):
        raise UsageError("--sink", "only secrets and parameters need permissions", "secretsmanager:NAME or ssm:NAME")
    passwords = password_statements(PolicyRole(role), scope, session.stored.context, named)
    statements = (*policy(PolicyRole(role), scope), *passwords)
    if url := state_url(state, "--state") if state else session.stored.context.state:
        statements = (*statements, *state_statements(PolicyRole(role), scope, url, state_key))
    warnings = tuple(policy_warnings(PolicyRole(role), scope))
    return session.show_local(POLICY, Policy(role=role, statements=statements), warnings=warnings)


noun = Noun("iam", "Print IAM policies.", show_policy)


def _partition(given: str, within: str, own_region: str, state_key: str) -> str:
    """The partition of the policy's ARNs; raises UsageError if the options name different ones."""
    named = {
        f"--in {within}": "" if "*" in within else partition_of(within),
        f"--partition {given}": given.strip("*"),
        "--state-key": state_key.split(":")[1].strip("*") if state_key.startswith("arn:") else "",
    }
    found = {option: name for option, name in named.items() if name}
    if len(set(found.values())) > 1:
        why = ", ".join(f"{option} means {name}" for option, name in found.items())
        raise UsageError("the options name different partitions", why, "correct one of them, or leave it out")
    return given or next(iter(found.values()), partition_of(own_region if within == "*" else within))


def _lines(shown: Policy, _: Page) -> list[str]:
    """The policy as IAM's JSON."""
    statements = [
        {
            "Sid": each.sid,
            "Effect": "Allow",
            "Action": list(each.actions),
            "Resource": list(each.resources),
            **(
                {"Condition": {test: dict(pairs) for test, pairs in each.conditions.items()}} if each.conditions else {}
            ),
        }
        for each in shown.statements
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, indent=2).splitlines()


POLICY: View[Policy] = View(
    schema="iam.policy@1",
    document=Policy,
    lines=_lines,
    names=lambda shown: [action for each in shown.statements for action in each.actions],
    items=lambda shown: shown.statements,
)
