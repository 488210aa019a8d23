"""`sync`: compare keys, users and policies across HSMs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import click

from hsmctl.base.command import Command
from hsmctl.base.errors import Unreachable
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, OutputPath, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Noun, typed, verb
from hsmctl.sync.check_sources import check_has_token
from hsmctl.sync.commands.baseline_file import BASELINE_FILE, load, save
from hsmctl.sync.commands.evidence_report import LAB_NODE, EvidenceOptions, check_evidence, levels, wants_evidence
from hsmctl.sync.commands.replica_report import CHECK, CheckRequirements, document
from hsmctl.sync.commands.replica_run import checked, deep_nonce
from hsmctl.sync.commands.token_clusters import check_token_clusters, with_clusters
from hsmctl.sync.commands.via_each_hsm import check_each_hsm
from hsmctl.sync.rules.replicas.baseline import Baseline, BaselineChanges, baseline, since
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.time_limits import COMPARISON_HELP, DEEP_HELP
from hsmctl.sync.rules.verdict import SyncVerdict


@verb(
    "check",
    "hsmctl --lab sync check --via lab-node",
    "hsmctl -c prod sync check cluster-a2b3c4d5e6f --timeout 20s -o nagios",
    "hsmctl --lab sync check --deep -o wide",
    "hsmctl -c prod sync check --deep --yes --require proved",
    "hsmctl -c prod sync check --min-copies 3 --save-baseline keys.json",
    "hsmctl -c prod sync check --baseline keys.json",
    "hsmctl -c prod sync check --via host --client app1",
    "hsmctl --lab sync check --replica CLUSTER --replica 'nginx=module:/usr/lib/softhsm/libsofthsm2.so?token=nginx'",
    checks=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--replica",
    "names",
    cls=Rare,
    type=Completed("replica"),
    metavar="NAME|NAME=ADDRESS",
    multiple=True,
    help="Compare only this HSM, token, cluster or token address. Can be repeated.",
)
@click.option(
    "--via",
    type=click.Choice(["control", "host", "login", LAB_NODE, "each-hsm"]),
    help="Evidence: AWS (control), plus a client host (host), plus a crypto user (login); lab-node reads each lab HSM; "
    "each-hsm (experimental) reads each HSM through a client host.",
)
@click.option(
    "--client",
    type=Completed("client"),
    metavar="NAME",
    help="Client host to ask. Default: the first that serves the cluster.",
)
@timeout_option("10s", show_default=f"3m for a cluster; else {COMPARISON_HELP}; {DEEP_HELP}")
@click.option(
    "--require-keys",
    is_flag=True,
    help="For scheduled checks: fail unless every crypto user's keys were listed; keys that are being copied pass.",
)
@click.option("--deep", is_flag=True, help="Verify each key cryptographically by using it once.")
@click.option(
    "--yes", cls=Rare, is_flag=True, help="Confirm --deep outside the lab; it uses the keys that deep_allow names."
)
@click.option(
    "--require", cls=Rare, type=click.Choice(["proved"]), help="Exit 6 unless every key was verified cryptographically."
)
@click.option("--require-scope", cls=Rare, type=click.Choice(["full"]), help="Exit 6 if some objects were not visible.")
@click.option(
    "--min-copies", cls=Rare, type=click.IntRange(min=1), help="Exit 1 if a key is on fewer HSMs or tokens than this."
)
@click.option(
    "--baseline",
    "baseline_file",
    cls=Rare,
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Also compare with the keys in this file of --save-baseline.",
)
@click.option(
    "--save-baseline",
    "save_to",
    cls=Rare,
    metavar="FILE",
    type=OutputPath(BASELINE_FILE),
    help="Save the list of keys to this file, for --baseline.",
)
def check_sync(
    session: Session,
    cluster: str | None,
    names: tuple[str, ...],
    deadline: float,
    require: str | None,
    require_scope: str | None,
    min_copies: int | None,
    baseline_file: Path | None,
    save_to: Path | None,
    via: str | None,
    client: str | None,
    *,
    require_keys: bool,
    deep: bool,
    yes: bool,
) -> int:
    """Check that all HSMs hold the same keys, and list the keys that differ.

    The HSMs of a real cluster cannot be asked one by one. The check uses AWS's counts per HSM, the users, quorum values
    and trust anchors that a client host reports, and the keys that the crypto user sees. Its grade is "reported". A lab
    is checked in the same way; --via lab-node compares its HSMs one by one. If the context has several tokens, their
    keys are compared too.

    Without --deep, keys are compared by the attributes and check values that HSMs report. With --deep each key signs,
    encrypts or decrypts a random number, which verifies it. HSMs log each use and may count it.

    To compare two clusters or tokens use `sync diff`, to check continuously `sync watch`.
    """
    needs_replicas = any((names, deep, require, min_copies, baseline_file, save_to))
    options = EvidenceOptions(
        via=via, client=client, full_scope=bool(require_scope), replicas=needs_replicas, require_keys=require_keys
    )
    typed_seconds = deadline if typed("deadline") else None
    if via == "each-hsm":
        return check_each_hsm(session, cluster, options, typed_seconds)
    if evidence_levels := levels(session.connection.context, options, cluster):
        return check_evidence(session, cluster, evidence_levels, options, typed_seconds)
    if cluster and needs_replicas and not names:
        check_has_token(session.connection.context, cluster)

    def nonce() -> bytes | None:
        if not deep:
            return None
        return deep_nonce(session.connection, "sync check", yes=yes)

    earlier = load(baseline_file) if baseline_file else None
    report = checked(session, cluster, names, typed_seconds, nonce, spent=session.age())
    baseline_changes = _since(earlier, report)
    if save_to:
        keys_changed = baseline_changes is not None and not baseline_changes.kept
        if keys_changed and baseline_file and save_to.exists() and save_to.samefile(baseline_file):
            session.out.say(
                f"warning: {save_to} was not updated, because keys are missing or changed; "
                "to accept that, omit --baseline"
            )
        else:
            _save(save_to, report, session)
    requirements = CheckRequirements(proved=bool(require), full_scope=bool(require_scope), copies=min_copies or 0)
    adds_evidence = wants_evidence(session.connection.context, options, cluster)
    if require_keys:
        further_users = () if adds_evidence else _further_users(session, report)
        requirements = replace(requirements, listing_users=further_users)
    answer = document(report, requirements, baseline_changes, session.connection.aws_requests)
    if adds_evidence:
        until = None
        if typed_seconds is not None:
            until = session.connection.clock.monotonic() + typed_seconds - session.age()
        clusters = check_token_clusters(session, cluster, client, until, require_keys=require_keys)
        answer = with_clusters(answer, clusters, session)
    code = session.show(options.view(CHECK, answer.exit), answer, warnings=answer.warnings, code=answer.exit)
    if via == LAB_NODE and report.verdict in (SyncVerdict.INCOMPLETE, SyncVerdict.UNKNOWN):
        _suggest_next_check(session, report)
    return code


_MODULES = {
    "watch": "watch",
    "diff": "diff",
    "history": "history",
    "report": "history",
    "evidence": "evidence",
    "canary": "canary",
    "repair": "repair",
    "hold": "hold",
    "dismiss": "dismiss",
}
noun = Noun(
    "sync",
    "Compare keys, users and policies across HSMs, and repair them.",
    check_sync,
    later={verb: f"hsmctl.sync.commands.{module}" for verb, module in _MODULES.items()},
)


def _suggest_next_check(session: Session, report: Report) -> None:
    """Keys that are changing need only time; for any other gap, the evidence of the cluster names the cause."""
    cluster_id = next((reading.replica.cluster_id for reading in report.readings), "")
    if report.unsettled and not report.unreadable:
        session.suggest(Command("sync check", cluster=cluster_id, options={"--via": LAB_NODE}))
    else:
        session.suggest(Command("sync check", cluster=cluster_id))


def _further_users(session: Session, report: Report) -> tuple[str, ...]:
    """The `crypto_users` of the compared clusters."""
    cluster_ids = {reading.replica.cluster_id for reading in report.readings} - {""}
    return tuple(user for cluster_id in cluster_ids for user in session.connection.context_of(cluster_id).crypto_users)


def _since(earlier: Baseline | None, report: Report) -> BaselineChanges | None:
    if earlier:
        return since(earlier, report.readings)
    return None


def _save(file: Path, report: Report, session: Session) -> None:
    """Save the keys of a check that read every replica.

    Raises:
        Unreachable: a replica could not be read, so the baseline would lack the keys that only it holds.
    """
    if report.unreadable:
        names = ", ".join(reading.replica.name for reading in report.unreadable)
        raise Unreachable(
            "--save-baseline", f"{names} could not be read", "try again when every HSM and token can be read"
        )
    save(file, baseline(report.readings, session.connection.clock.now()))
