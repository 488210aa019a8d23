"""Runs the steps of `cluster up`. Those on the client host run plans of `client` and `user`, made in their turn."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from hsmctl.access.client_setup import ClientSetups, install_ca_step
from hsmctl.access.passwords import Passwords, place_uses
from hsmctl.access.user import UserAccounts
from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.errors import Conflict, ExitCode, Partial
from hsmctl.base.output_files import FileKind, write_output
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import shell_word
from hsmctl.change.operation_run import Run
from hsmctl.change.operations import Playbook, Runner, check_preconditions
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.output_kinds import CSR_FILE
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.initialization import check_same_ca, sign_uses
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.user import FULL
from hsmctl.initialization.initialization import ANCHOR
from hsmctl.initialization.io.ca_choice import NamedAuthorities
from hsmctl.initialization.playbook import AllClusterSteps
from hsmctl.initialization.rules.activation_steps import NewAdmin
from hsmctl.initialization.rules.up_steps import Admission, ClientInputs, Ending, PlannedUser, UpAction, has_addresses
from hsmctl.sync.cluster_check import ClusterChecks
from hsmctl.sync.rules.cluster_evidence import EvidenceLevel

_CA_FILE = FileKind(makes_folder=True)
_HSM_SECONDS = 3600.0


class UpSteps(Service):
    """The steps of `cluster up`, and those of clusters that it shares."""

    def playbook(self) -> Playbook:
        """How to run them. Each of its own steps does only what is missing, so it can be repeated."""
        usual = self.use(AllClusterSteps).playbook()
        create = usual.runners[ClusterAction.CREATE_HSM]
        again = partial(Runner, look=lambda _, __: None)
        own: dict[str, Runner] = {
            ClusterAction.CREATE_HSM: replace(create, run=partial(self._create_hsm, create.run)),
            UpAction.CHECK_CA: Runner(self._check_ca, uses=lambda step, _: sign_uses(step)),
            UpAction.PROVIDE_PASSWORD: again(self._provide, uses=_uses),
            UpAction.ADMIT_CLIENT: again(self._admit),
            UpAction.EXPORT_CSR: again(self._export, uses=_uses),
            UpAction.SET_UP_CLIENT: again(self._set_up_client, uses=_uses),
            UpAction.ADD_USER: again(self._add_user, uses=_uses),
            UpAction.CHECK_SYNC: Runner(self._check_sync, uses=_uses),
        }
        return replace(usual, runners={**usual.runners, **own})

    def _create_hsm(self, create: Run, step: Step, found: StepResults) -> Wait[StepResults]:
        """It is UNCONFIRMED whether AWS creates several HSMs at once; if it refuses, wait for the others first."""
        try:
            return (yield from create(step, found))
        except CloudHsmRefusal:
            if _is_settled(self._cluster(found)):
                raise
        yield from self.use(Clusters).wait(found["cluster_id"], _is_settled, _HSM_SECONDS)
        return (yield from create(step, found))

    def _check_ca(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield "reading the passphrase"
        self.use(NamedAuthorities).check_usable(step.inputs)
        return {}

    def _provide(self, step: Step, _: StepResults) -> Wait[StepResults]:
        user = PlannedUser.of(step.inputs)
        yield from self.use(Passwords).provided(user.sink, user.name, user.cluster)
        return {}

    def _admit(self, step: Step, found: StepResults) -> Wait[StepResults]:
        yield "calling AuthorizeSecurityGroupIngress"
        self.use(AwsClusterGroups).admit(self._cluster(found), Admission.of(step.inputs).peers)
        return {}

    def _export(self, step: Step, found: StepResults) -> Wait[StepResults]:
        path = Ending.of(step.inputs).csr_out
        yield f"SHA-256 of the CSR: {found['csr_sha256']}"
        write_output(Path(path), CSR_FILE, (self._cluster(found).certificates.csr or "").encode())
        return {"csr_file": path}

    def _set_up_client(self, step: Step, found: StepResults) -> Wait[StepResults]:
        wanted, cluster, store = ClientInputs.of(step.inputs), self._cluster(found), self.connection.initializations
        if cluster.state is ClusterState.UNINITIALIZED:
            check_same_ca(store.load(cluster.cluster_id), wanted.anchor_sha256)
        pem = wanted.pem or store.document(cluster.cluster_id, ANCHOR)
        if pem is None:
            why = "its certificate was deleted from the state folder"
            raise Conflict(f"the CA of {cluster.cluster_id} is unknown", why, "run it again with --trust-anchor FILE")
        if (own := self.connection.context_of(cluster).customer_ca) and not own.exists():
            yield f"writing {own}"
            write_output(own, _CA_FILE, pem.encode())
        setups, state = self.use(ClientSetups), self.connection.clients.look(wanted.host)
        if not has_addresses(state, cluster):
            yield from _run(setups.plan_configure(cluster, wanted.host).steps, setups.playbook(), found)
            state = state if state.ca_files else self.connection.clients.look(wanted.host)
        yield from _run(_ca_steps(state, pem), setups.playbook(), found)
        return {"client": wanted.host}

    def _add_user(self, step: Step, found: StepResults) -> Wait[StepResults]:
        user, cluster, accounts = PlannedUser.of(step.inputs), self._cluster(found), self.use(UserAccounts)
        known = next((each for each in accounts.list(cluster, user.host).users if each.name == user.name), None)
        if known and (known.coverage, known.role) != (FULL, user.role):
            why = f"its role is {known.role} and its coverage {known.coverage}"
            raise Conflict(
                f"user {user.name} exists", why, f"hsmctl user repair {shell_word(user.name)} --role {user.role}"
            )
        if known is None:
            self.connection.carry_answers(user.cluster, cluster.cluster_id)
            access = AdminAccess(
                cluster_id=cluster.cluster_id, host=user.host, admin_sink=NewAdmin.of(step.inputs).admin_sink or None
            )
            plan = accounts.plan_create(cluster, access, user.name, user.role)
            check_preconditions(plan)
            steps = [replace(each, inputs={**each.inputs, "sink": user.sink}) for each in plan.steps]
            yield from _run(steps, accounts.playbook(), found)
            self._forget_refusals(cluster, user.name)
        return {}

    def _forget_refusals(self, cluster: Cluster, user: str) -> None:
        """A check that ran before the user existed was refused; that must not block the password that was just set."""
        breaker, whose = self.connection.breaker, (cluster.cluster_id, user)
        if earlier := [each for each in breaker.refused() if (each.cluster_or_token, each.user) == whose]:
            breaker.reset(earlier)

    def _check_sync(self, step: Step, found: StepResults) -> Wait[StepResults]:
        """CloudWatch has no counts of new HSMs yet, so only the client host is asked.

        Raises:
            Partial: the HSMs differ, or not all of them were read.
        """
        cluster, host = self._cluster(found), Ending.of(step.inputs).host
        yield f"reading users and keys on {host}"
        levels = frozenset({EvidenceLevel.HOST, EvidenceLevel.LOGIN})
        report = self.use(ClusterChecks).check_and_record(cluster, levels, host)
        if report.exit_code is not ExitCode.OK:
            why = "; ".join(finding.sentence for finding in report.findings[:3])
            what = f"the sync check of {cluster.cluster_id} did not pass"
            raise Partial(what, why, f"hsmctl sync check {cluster.cluster_id}")
        return {"sync_check": report.verdict}

    def _cluster(self, found: StepResults) -> Cluster:
        return self.account.cluster(found["cluster_id"])


def _run(steps: Sequence[Step], playbook: Playbook, found: StepResults) -> Wait[None]:
    for step in steps:
        yield from playbook.runners[step.action].run(step, found)


def _ca_steps(state: ClientState, pem: str) -> list[Step]:
    return [install_ca_step(state, path, pem) for path, has in state.ca_files.items() if has.split() != pem.split()]


def _is_settled(cluster: Cluster) -> bool:
    creating = any(hsm.state is HsmState.CREATE_IN_PROGRESS for hsm in cluster.hsms)
    return not creating and cluster.state is not ClusterState.UPDATE_IN_PROGRESS


def _uses(step: Step, _: StepResults) -> Uses:
    host, csr_out, *sinks = (step.inputs.get(name, "") for name in ("host", "csr_out", "sink", "admin_sink"))
    places = place_uses(*sinks)
    return replace(places, files=(*places.files, csr_out), clients=(host,))
