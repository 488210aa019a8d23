"""Reports what a deleted cluster leaves behind, with the commands to remove it. Nothing is removed here.

The leftovers are backups, stored passwords, security groups and their rules, and client hosts that are still configured
for the cluster.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, override

from hsmctl.aws.cluster import BackupState, Cluster, ClusterState
from hsmctl.aws.cluster_section import forgetting_fix
from hsmctl.aws.control_plane import rows
from hsmctl.aws.errors import aws_errors
from hsmctl.base.command import AwsCommand, Blank, Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.polling import Wait
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.cluster.clusters import WaitForClusterDeletion
from hsmctl.cluster.rules.backup import aws_delete_command
from hsmctl.cluster.rules.source_backups import SourceBackups
from hsmctl.connection import Service
from hsmctl.host.rules.serving import hsm_addresses
from hsmctl.initialization.rules.host_use import last_owners, other_clusters, other_use
from hsmctl.initialization.rules.up_steps import planned_cluster
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.password.places import sources_by_user

_GONE_BACKUPS = (BackupState.DELETED, BackupState.PENDING_DELETION)


class GroupLeftovers(Service):
    """Reads the security groups that a deleted cluster has left."""

    def groups_referring_to(self, group_id: str) -> list[str]:
        """Return the ids of the group itself, if it still exists, and of the groups with a rule that names it."""
        with aws_errors("ec2:DescribeSecurityGroups"):
            groups = rows(self.aws.client("ec2").describe_security_groups, "SecurityGroups")
        return [group["GroupId"] for group in groups if group_id in (group["GroupId"], *_named_groups(group))]


class Leftovers(Service):
    """Finds what is left once a cluster is deleted."""

    def report(self, cluster: Cluster) -> StepResults:
        """Return one step result for each leftover. What cannot be read is reported as not checked."""
        finders: Mapping[str, Callable[[Cluster], Iterator[str]]] = {
            "backups": self._find_backups,
            "password": self._find_passwords,
            "rules": self._find_security_group_rules,
            "host": self._find_configured_hosts,
            "alarm": self._find_watchers,
        }
        leftovers: dict[str, str] = {}
        for kind, find in finders.items():
            try:
                sentences = list(find(cluster))
            except HsmctlError as error:
                sentences = [f"not checked: {error}"]
            for number, sentence in enumerate(sentences):
                leftovers[f"left_{kind}_{number}"] = sentence
        return leftovers

    def _find_backups(self, cluster: Cluster) -> Iterator[str]:
        backups = self.plane.backups(cluster.cluster_id)
        backup_ids = [backup.backup_id for backup in backups if backup.state not in _GONE_BACKUPS]
        if backup_ids:
            description = f"{pluralize(len(backup_ids), 'backup')} with its keys ({list_names(backup_ids)})"
            sources = SourceBackups(self.account.describe_clusters(), self.plane.backups())
            for backup in backups:
                for restored in sources.dependents(backup):
                    description += f"; keep {backup.backup_id} for {restored.cluster_id}, which was restored from it"
            yield f"{description}; only to destroy the keys, for each: " + aws_delete_command("ID", cluster.region)

    def _find_watchers(self, cluster: Cluster) -> Iterator[str]:
        says = "status fails while a command or a context names the cluster, so take it out of your monitors"
        if self.context.clusters and (command := forgetting_fix(self.context, cluster, ()).command):
            says += "; here: " + command  # the plan itself offers to remove a section
        yield says

    def _find_passwords(self, cluster: Cluster) -> Iterator[str]:
        """Yield a line for each stored password of the cluster's users.

        It advises keeping the password if another cluster uses the same place, or was restored from one of this
        cluster's backups. Otherwise it has the command that removes the password.
        """
        passwords = self.use(Passwords)
        users_by_place = self._users_by_password_place(cluster)
        others = other_clusters(cluster, self.account.describe_clusters())
        places_of_others = {other.cluster_id: self._users_by_password_place(other) for other in others}
        own_backup_ids = {backup.backup_id for backup in self.plane.backups(cluster.cluster_id)}
        restored_ids = [other.cluster_id for other in others if other.source_backup_id in own_backup_ids]
        for place, user in users_by_place.items():
            sentence = f"of {user} in {passwords.describe_place(place, user)}"
            try:
                if passwords.storage(place, user).read() is None:
                    continue
            except HsmctlError:
                sentence += ", if it exists (it could not be read)"
            sharing_ids = [cluster_id for cluster_id, places in places_of_others.items() if place in places]
            if sharing_ids:
                yield f"{sentence}; keep it for {list_names(sharing_ids)}"
            elif restored_ids:
                yield (
                    f"{sentence}; keep it for {list_names(restored_ids)}, restored from its backup with the same users"
                )
            else:
                removal = _password_removal_command(place, cluster.region)
                yield f"{sentence}; once no backup or restored copy needs it, in any region or account: " + removal

    def _users_by_password_place(self, cluster: Cluster) -> dict[str, str]:
        """Return the users by the places of their passwords, from the context and from earlier operations.

        Passwords that are typed, or come from a source such as a command, are left out.
        """
        context = self.connection.context_of(cluster)
        sources = sources_by_user(context.user, context)
        users_by_place = {self.use(Passwords).place_of(source, user): user for user, source in sources.items()}
        for operation in self.connection.operations.all():
            if operation.target != cluster.cluster_id:
                continue
            for record in operation.steps:
                inputs = StepUser.of(record.step.inputs)
                user = inputs.name or inputs.user
                if user and ":" in inputs.sink:
                    users_by_place.setdefault(inputs.sink, user)
        return {place: user for place, user in users_by_place.items() if place not in ("", FROM_CONTEXT)}

    def _find_security_group_rules(self, cluster: Cluster) -> Iterator[str]:
        cluster_group_id = cluster.security_group
        if not cluster_group_id:
            return
        group_ids = self.use(GroupLeftovers).groups_referring_to(cluster_group_id)
        for group_id in group_ids:
            if group_id != cluster_group_id:
                listing = AwsCommand(
                    t"ec2 describe-security-group-rules --filters Name=group-id,Values={group_id}",
                    region=cluster.region,
                )
                yield f"of {group_id} that name {cluster_group_id}; to find and revoke them: " + listing
        if cluster_group_id in group_ids:
            command = AwsCommand(t"ec2 delete-security-group --group-id {cluster_group_id}", region=cluster.region)
            yield f"in its security group {cluster_group_id}; once no host is a member: " + command

    def _find_configured_hosts(self, cluster: Cluster) -> Iterator[str]:
        """Yield a line for each client host whose Client SDK is, or may be, still configured for the cluster.

        An entry in a host's configuration may have HSM addresses but no cluster id. Each address is then traced to the
        cluster that has it now or, by the journal, had it last. A host none of whose addresses can be traced is
        reported as a possible leftover.
        """
        clients = self.connection.clients
        names = self.connection.host_names(cluster, clients.names())
        others = other_clusters(cluster, self.account.describe_clusters())
        owners = last_owners(self.connection.operations.all(), cluster.region)
        owners.update({address: other.cluster_id for other in others for address in hsm_addresses(other)})
        outcomes = dict(fan_out(names, clients.inspect, clock=self.clock))
        for name in names:
            outcome = outcomes[name]
            if isinstance(outcome, Failed):
                yield f"{name} was not checked: {outcome.error}"
                continue
            # Compared with a placeholder that has no id and no HSMs, every entry counts as another cluster's.
            use = other_use(outcome.value, planned_cluster(cluster.region, {}))
            owner_ids = {owners[address] for address in use.addresses if address in owners}
            configure = Command("client configure", name, cluster=Blank("OTHER"))
            if cluster.cluster_id in use.cluster_ids:
                command = shell_line(t"remove-cluster --cluster-id {cluster.cluster_id}")
                yield f"{name} is still configured for it; run each configure tool there with: {command}"
            elif cluster.cluster_id in owner_ids:
                yield f"{name} still has its addresses; to give it to another cluster: " + configure
            elif use.addresses and not owner_ids:
                yield f"{name} has addresses of no HSM in this region; if they were this cluster's: " + configure


class WaitAndReportLeftovers(WaitForClusterDeletion):
    """Waits for the deletion, then reports what is left."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from super().run(results)
        yield "looking for what is left"
        cluster = Cluster(
            cluster_id=results["cluster_id"],
            state=ClusterState.DELETED,
            region=self.service.account.region,
            security_group=self.security_group,
            tags={"Name": self.name},
        )
        return self.service.use(Leftovers).report(cluster)


def _named_groups(group: Mapping[str, Any]) -> Iterator[str]:
    for rule in (*group.get("IpPermissions", ()), *group.get("IpPermissionsEgress", ())):
        for pair in rule.get("UserIdGroupPairs", ()):
            yield pair.get("GroupId", "")


def _password_removal_command(place: str, region: str) -> str:
    """Return the command that removes a stored password.

    Return advice instead if the place can hold other secrets too, or no command is certain to be right.
    """
    kind, _, where = place.partition(":")
    if kind == "file":
        return shell_line(t"rm {where}")
    if kind == "keyring":
        return "delete that entry of the keyring"
    if "#" in where:
        return "delete that field"
    if where.startswith("arn:") and kind == "ssm":
        return "delete that parameter in its own account and region"
    if where.startswith("arn:"):
        region = where.split(":")[3]
    if kind == "ssm":
        return AwsCommand(t"ssm delete-parameter --name {where}", region=region)
    return AwsCommand(t"secretsmanager delete-secret --secret-id {where}", region=region)
