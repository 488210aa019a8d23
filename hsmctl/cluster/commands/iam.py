"""The command `iam policy`, which prints a least-privilege IAM policy for one kind of work.

This module validates the options and joins the role's basic statements with those for what the settings name: passwords
stored in AWS, roles in other accounts, and the team's shared state in S3. The policy is only printed; nothing is
created in AWS.
"""

import json
import logging
import re
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import ip_network

import click

from hsmctl.aws.iam_policy import (
    PUBLISH_METRICS,
    IamStatement,
    PolicyRole,
    PolicyScope,
    account_statements,
    network_statements,
    policy,
    state_statements,
)
from hsmctl.aws.partition import partition_of
from hsmctl.base.alarm import stop_after
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.secret import Source, aws_source
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.settings.clusters import PLACEHOLDER
from hsmctl.base.state_url import state_url
from hsmctl.base.text_format import list_names
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.cluster.rules.iam_warnings import policy_warnings
from hsmctl.host.rules.user import Role
from hsmctl.password.iam_statements import password_statements, users_of_unknown_role

_logger = logging.getLogger(__name__)
_PRIVATE_NETWORKS = tuple(
    map(ip_network, ("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"))
)
_TOO_WIDE_PREFIX_LENGTH = {4: 8, 6: 16}
"""By IP version, the prefix length up to which a range is too wide to be one company's network."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """A role's policy."""

    role: str
    statements: tuple[IamStatement, ...]


@verb(
    "policy",
    "hsmctl iam policy viewer",
    "hsmctl iam policy scaler --account 111122223333 --only cluster-a2b3c4d5e6f",
)
@click.argument("policy_name", type=click.Choice([role.value for role in PolicyRole]))
@click.option("--account", metavar="ID", default="*", help="Limit the policy to this account.")
@click.option("--in", "within", metavar="REGION", default="*", help="Limit the policy to this region.")
@click.option("--only", metavar="CLUSTER", default="*", help="Limit the policy to this cluster, where IAM allows it.")
@click.option(
    "--from",
    "networks",
    metavar="CIDR|VPC",
    multiple=True,
    help="Deny dangerous actions except from this public address range or VPC; can be repeated.",
)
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
    "--secret",
    "secrets",
    metavar="WHERE",
    multiple=True,
    help="Also allow reading the password in secretsmanager:NAME or ssm:NAME; can be repeated.",
)
@click.option(
    "--sink",
    "sinks",
    cls=Rare,
    metavar="WHERE",
    multiple=True,
    help="Also allow reading and saving a password in secretsmanager:NAME or ssm:NAME; can be repeated.",
)
@click.option("--cloudwatch", is_flag=True, help="Also allow publishing metrics to the CloudWatch namespace hsmctl.")
def show_policy(
    session: Session,
    policy_name: str,
    account: str,
    within: str,
    only: str,
    networks: tuple[str, ...],
    tag: str,
    partition: str,
    state: str | None,
    state_key: str,
    secrets: tuple[str, ...],
    sinks: tuple[str, ...],
    *,
    cloudwatch: bool,
) -> int:
    """Print a least-privilege IAM policy, to attach to your own IAM role. Needs no AWS access.

    `posture check` passes viewer, auditor and kms as they are. Attach network in other accounts that a path to the
    HSMs leads through. The other policies allow deleting HSMs or backups: for people, require MFA in the trust policy
    of the IAM role; for a machine, which has no MFA, name its network with --from.
    """
    role = PolicyRole(policy_name)
    partition = _choose_partition(partition, within, session.state_connection.context.region or "", state_key)
    scope = PolicyScope(partition=partition, region=within, account=account, cluster=only, tag=tag)
    if role is PolicyRole.NETWORK and cloudwatch:
        raise UsageError("--cloudwatch", "the network policy allows no check", "use the viewer policy")
    if role is PolicyRole.NETWORK:  # its account has none of the context's passwords or state
        return session.show_local(POLICY, Policy(role=policy_name, statements=policy(PolicyRole.NETWORK, scope)))
    sink_sources = _aws_sources("--sink", sinks)
    secret_sources = _aws_sources("--secret", secrets)
    # The policy may need the passwords of crypto users, but must not get those of admins. Where the settings do not
    # tell a user's role, the HSMs are asked, and the user counts only if it is a crypto user in every cluster that has
    # it.
    unsure_users = users_of_unknown_role(role, session.state_connection.context)
    hsm_roles = _hsm_roles(session) if unsure_users else {}
    crypto_users = {user for user in unsure_users if hsm_roles.get(user) == {Role.CRYPTO_USER}}
    password_access = password_statements(
        role, scope, session.state_connection.context, sink_sources, crypto_users, secret_sources
    )
    other_accounts = session.state_connection.context.accounts
    role_arns = [entry.role_arn(partition, other) for other, entry in other_accounts.items() if entry.role]
    statements = (*policy(role, scope), *password_access, *account_statements(role, role_arns))
    if cloudwatch:
        statements = (*statements, PUBLISH_METRICS)
    url = session.state_connection.context.state
    if state:
        url = state_url(state, "--state")
    if url:
        statements = (*statements, *state_statements(role, scope, url, state_key))
    statements = (
        *statements,
        *network_statements(statements, [_parse_source_network(network) for network in networks]),
    )
    warnings = tuple(policy_warnings(role, scope))
    if unknown_users := sorted(unsure_users - hsm_roles.keys()):
        warnings += (
            f"the policy leaves out the passwords of {list_names(unknown_users)}, who may be admins; "
            "to include those of crypto users, name them in the setting crypto_users",
        )
    return session.show_local(POLICY, Policy(role=policy_name, statements=statements), warnings=warnings)


noun = Noun("iam", "Print IAM policies.", show_policy)


def _aws_sources(option: str, places: tuple[str, ...]) -> list[Source]:
    """Parse an option's Secrets Manager and SSM locations; the cluster placeholder becomes `*`.

    Raises UsageError if a location is of another kind.
    """
    sources = [source for place in places if (source := aws_source(place.replace(PLACEHOLDER, "*")))]
    if len(sources) < len(places):
        raise UsageError(option, "only secrets and parameters need permissions", "secretsmanager:NAME or ssm:NAME")
    return sources


def _hsm_roles(session: Session) -> Mapping[str, set[str]]:
    """Return, by user name, the roles that each HSM user has in the context's clusters.

    The users are listed through client hosts. The result is empty if there is no client host, or if a listing fails.
    """
    roles: dict[str, set[str]] = {}
    if not has_client_host(session.state_connection.context):
        return roles
    try:
        with stop_after(seconds_left() / 2):
            for cluster in session.account().clusters():
                if cluster.state.in_service and session.connection.host_names(cluster):
                    with session.connection.console.open(cluster.cluster_id) as console:
                        for user in console.users():
                            roles.setdefault(user.name, set()).add(user.role)
    except HsmctlError as error:
        _logger.info("the users of the clusters were not read: %s", error)
        return {}
    return roles


def _parse_source_network(text: str) -> str:
    """Return a value of --from as IAM needs it; raises UsageError if it would lock the role out, or stop nobody."""
    if re.fullmatch(r"vpc-[0-9a-f]+", text):
        return text
    what = f"--from {text}"
    hint = "give the public address of the NAT gateway, or a VPC with an endpoint for CloudHSM"
    try:
        network = ip_network(text, strict=False)
    except ValueError:
        raise UsageError(what, "it is neither an address range nor the id of a VPC", hint) from None
    if network.is_loopback or any(network.network_address in private for private in _PRIVATE_NETWORKS):
        raise UsageError(what, "IAM never sees a private address as the source", hint)
    if network.prefixlen <= _TOO_WIDE_PREFIX_LENGTH[network.version]:
        raise UsageError(what, "this range is too wide to keep strangers out", hint)
    return str(network)


def _choose_partition(partition: str, region_option: str, context_region: str, state_key: str) -> str:
    """Return the partition of the policy's ARNs; raises UsageError if the options name different ones.

    `--partition` decides if it is given. Otherwise the partition is that of `--in`, or else of the ARN in
    `--state-key`, or else of the context's region. A wildcard names no partition.
    """
    partition_by_option = {}
    if "*" not in region_option:
        partition_by_option[f"--in {region_option}"] = partition_of(region_option)
    partition_by_option[f"--partition {partition}"] = partition.strip("*")
    if state_key.startswith("arn:"):
        partition_by_option["--state-key"] = state_key.split(":")[1].strip("*")
    partition_by_option = {option: name for option, name in partition_by_option.items() if name}
    if len(set(partition_by_option.values())) > 1:
        why = ", ".join(f"{option} means {name}" for option, name in partition_by_option.items())
        raise UsageError("the options name different partitions", why, "correct one of them, or leave it out")
    region = context_region if region_option == "*" else region_option
    return partition or next(iter(partition_by_option.values()), partition_of(region))


def _policy_lines(role_policy: Policy, _: Page) -> list[str]:
    """Return the policy as IAM's JSON."""
    statements = [_iam_statement(statement) for statement in role_policy.statements]
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, indent=2).splitlines()


def _iam_statement(statement: IamStatement) -> dict[str, object]:
    fields: dict[str, object] = {
        "Sid": statement.sid,
        "Effect": statement.effect,
        "Action": list(statement.actions),
        "Resource": list(statement.resources),
    }
    if statement.conditions:
        fields["Condition"] = {operator: dict(pairs) for operator, pairs in statement.conditions.items()}
    return fields


def _allowed_actions(role_policy: Policy) -> list[str]:
    allowing = [statement for statement in role_policy.statements if statement.effect == "Allow"]
    return [action for statement in allowing for action in statement.actions]


POLICY: View[Policy] = View(
    schema="iam.policy@1",
    document=Policy,
    lines=_policy_lines,
    names=_allowed_actions,
    items=lambda role_policy: role_policy.statements,
)
