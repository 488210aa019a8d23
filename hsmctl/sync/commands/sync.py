"""Defines the command group `sync` and its main command, `sync check`."""

from collections.abc import Iterator, Mapping
from pathlib import Path

import click

from hsmctl.aws.cluster_section import unmatched_sections
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import ExitCode, HsmctlError, Unreachable, UsageError
from hsmctl.base.fanout import run_within
from hsmctl.base.fix import Fix
from hsmctl.base.settings.clients import client_hint, has_client_host
from hsmctl.base.settings.hints import config_set
from hsmctl.base.text_format import list_names, pluralize, short_label, user_names
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, OutputPath, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Noun, verb
from hsmctl.password.places import PasswordPlaces
from hsmctl.sync.checking.all_clusters import AllClusterChecks, ClusterOutcome
from hsmctl.sync.checking.check_sources import has_evidence
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.checking.output_kinds import BASELINE_FILE
from hsmctl.sync.commands.baseline_file import load_baseline, save_baseline
from hsmctl.sync.commands.clusters_report import CLUSTERS, clusters_document
from hsmctl.sync.commands.evidence_report import COVERAGE, coverage_document
from hsmctl.sync.commands.replica_report import CHECK, comparison_document
from hsmctl.sync.commands.typed_target import TypedTarget
from hsmctl.sync.rules.checking.baseline import make_baseline
from hsmctl.sync.rules.checking.request import EACH_HSM, LAB_NODE, Requirements, SyncRequest
from hsmctl.sync.rules.checking.required_keys import find_gap
from hsmctl.sync.rules.checking.result import ComparisonResult, EvidenceResult
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.replicas.comparison import only_cluster
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.replica import inventories_of

_EXPERIMENTAL = "--via each-hsm is experimental: it has not been tried on AWS"
_TOKENS_SKIPPED = "The context's tokens were not compared with each other; that needs a check without the option"


@verb(
    "check",
    "hsmctl --lab sync check --via lab-node",
    "hsmctl -c prod sync check cluster-a2b3c4d5e6f --timeout 20s -o nagios",
    "hsmctl -c prod sync check --all-clusters --require-keys",
    "hsmctl --lab sync check --deep -o wide",
    "hsmctl -c prod sync check --deep --yes --require proved",
    "hsmctl -c prod sync check --min-copies 3 --save-baseline keys.json",
    "hsmctl -c prod sync check --baseline keys.json",
    "hsmctl -c prod sync check --via host --client app1",
    "hsmctl --lab sync check --replica CLUSTER --replica 'nginx=module:/usr/lib/softhsm/libsofthsm2.so?token=nginx'",
    checks=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--all-clusters", is_flag=True, help="Check every cluster of the context; the worst result counts.")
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
    type=click.Choice([*map(str, EvidenceLevel), LAB_NODE, EACH_HSM]),
    help="Evidence: AWS (control), plus a client host (host), plus a crypto user (login); lab-node reads each lab HSM; "
    "each-hsm (experimental) reads each HSM through a client host.",
)
@click.option(
    "--client",
    type=Completed("client"),
    metavar="NAME",
    help="Client host to ask. Default: the first that serves the cluster.",
)
@timeout_option()
@click.option(
    "--require-keys",
    is_flag=True,
    help="For scheduled checks: keys that are being copied pass, and no other option excuses a user's keys.",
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
    require: str | None,
    require_scope: str | None,
    min_copies: int | None,
    baseline_file: Path | None,
    save_to: Path | None,
    via: str | None,
    client: str | None,
    *,
    all_clusters: bool,
    require_keys: bool,
    deep: bool,
    yes: bool,
) -> int:
    """Check that all HSMs hold the same keys, and list the keys that differ.

    The HSMs of a real cluster cannot be asked one by one. The check uses AWS's counts per HSM, the users, quorum values
    and trust anchors that a client host reports, and the keys of every crypto user whose password is stored. Its grade
    is "reported". A lab is checked in the same way; --via lab-node compares its HSMs one by one. If the context has
    several tokens, their keys are compared too.

    The exit code is 6 if a crypto user's keys were not listed, unless the setting count_only_users or count_only, or
    --via control or host, accepts that.

    Without --deep, keys are compared by the attributes and check values that HSMs report. With --deep each key signs,
    encrypts or decrypts a random number, which verifies it. HSMs log each use and may count it.

    To compare two clusters or tokens use `sync diff`, to check continuously `sync watch`.
    """
    request = SyncRequest(
        via=via,
        client=client,
        names=names,
        reads_tokens=any((names, deep, require, min_copies, baseline_file, save_to)),
        deep=deep,
        confirmed=yes,
        requirements=Requirements(
            every_owner=via not in (EvidenceLevel.CONTROL, EvidenceLevel.HOST) and not names,
            listed_keys=require_keys,
            proved=bool(require),
            full_scope=bool(require_scope),
            copies=min_copies or 0,
            baseline=load_baseline(baseline_file) if baseline_file else None,
            baseline_path=str(baseline_file.resolve()) if baseline_file else "",
        ),
    )
    if all_clusters and cluster:
        raise UsageError("--all-clusters", "a cluster was named too", "leave out one of the two")
    with asking(Asking.KEYS if request.asks_for_keys else Asking.CHECK):
        if all_clusters:
            return _check_all_clusters(session, request)
        target = TypedTarget(session, cluster)
        result = session.connection.use(SyncChecks).check(target, request, target.show_progress)
    if isinstance(result, EvidenceResult):
        return _show_evidence(session, result, request)
    if save_to:
        _save_baseline(session, result, save_to, baseline_file)
    return _show_comparison(session, result, request)


_MODULES = {
    "watch": "watch",
    "diff": "diff",
    "history": "history",
    "report": "history",
    "evidence": "support_case",
    "canary": "canary",
    "repair": "repair",
    "hold": "hold",
    "dismiss": "dismiss",
}
"""The module of each other `sync` command. It is imported only when needed, which keeps the start fast."""
noun = Noun(
    "sync",
    "Compare keys, users and policies across HSMs, and repair them.",
    check_sync,
    later={verb: f"hsmctl.sync.commands.{module}" for verb, module in _MODULES.items()},
)


def _check_all_clusters(session: Session, request: SyncRequest) -> int:
    """Run `sync check --all-clusters`, print its report, and return the exit code."""
    connection = session.connection
    if request.reads_tokens:
        why = "--replica, --deep, --require, --min-copies and the baseline options are for one cluster"
        raise UsageError("--all-clusters", why, "name the cluster instead")
    if connection.context.tokens and not has_evidence(connection.context, None):
        raise UsageError("--all-clusters", "the context has only tokens", "leave the option out to compare them")

    def read_clusters() -> None:
        session.check_account()
        session.account().clusters()

    run_within(read_clusters, "AWS", clock=connection.clock)
    outcomes = connection.use(AllClusterChecks).check(request)
    warnings = unmatched_sections(connection.context, connection.account.listed_so_far())
    if len(connection.context.tokens) > 1:
        warnings += (_TOKENS_SKIPPED,)
    if request.via == EACH_HSM:
        warnings += (_EXPERIMENTAL,)
    for cluster_id, outcome in outcomes.items():
        if isinstance(outcome, EvidenceResult) and outcome.not_read:
            warnings += (f"Could not read the HSMs of {cluster_id} individually. Cause: {outcome.not_read}",)
    report = clusters_document(outcomes, connection.account.names, connection.aws_requests)
    code = session.show(CLUSTERS, report, region=connection.account.region, warnings=warnings, code=report.exit)
    if not (request.via or request.client):
        _advise_set_up(session, outcomes)
    return code


def _advise_set_up(session: Session, outcomes: Mapping[str, ClusterOutcome]) -> None:
    """Say what to do about clusters that fail because no client host or crypto user is set up for them."""
    cluster_ids = sorted(cluster_id for cluster_id, outcome in outcomes.items() if _lacks_set_up(session, outcome))
    if not cluster_ids:
        return
    names = list_names([session.cluster_names().short(cluster_id) for cluster_id in cluster_ids])
    session.out.advise(f"to give {names} a client host and a crypto user: " + Command("config setup", cluster=None))
    if other_ids := sorted(outcomes.keys() - cluster_ids):
        session.out.advise(f"to leave {names} out of this context: " + config_set({"clusters": ",".join(other_ids)}))


def _lacks_set_up(session: Session, outcome: ClusterOutcome) -> bool:
    """Return whether a cluster's check was incomplete because it has no client host or no crypto user.

    That includes a cluster whose client hosts are all configured for another cluster (`is_unserved`). It excludes a
    cluster without an ACTIVE HSM, and one on which no crypto user has to list keys (`needs_no_login`).
    """
    if not isinstance(outcome, EvidenceResult) or outcome.exit_code in (ExitCode.OK, ExitCode.NO):
        return False
    cluster = outcome.cluster
    has_settings = session.connection.host_names(cluster) and session.connection.logins.named_users(cluster.cluster_id)
    if outcome.report.evidence.needs_no_login:
        return False
    return bool(cluster.active_hsms) and (outcome.report.evidence.is_unserved or not has_settings)


def _show_evidence(session: Session, result: EvidenceResult, request: SyncRequest) -> int:
    """Print the result for a real cluster, advise how to check what was left out, and return the exit code.

    `result.not_read` is set if --via each-hsm failed and the check fell back to the cluster as a whole.
    """
    connection = session.connection
    warnings = unmatched_sections(connection.context, connection.account.listed_so_far())
    if request.via == EvidenceLevel.LOGIN and len(connection.context.tokens) > 1:
        warnings += (_TOKENS_SKIPPED,)
    if error := result.not_read:
        warning = f"Could not read the HSMs individually, so this result is for the cluster as a whole. Cause: {error}"
        if error.hint:
            warning += "; next: " + error.hint
        warnings = (warning, *warnings)
    code = session.show(
        COVERAGE,
        coverage_document(result, connection.aws_requests),
        region=result.cluster.region,
        warnings=warnings,
        code=result.exit_code,
    )
    is_explained = request.via == EvidenceLevel.CONTROL or find_gap(result.report)
    if result.report.evidence.keys is None and not is_explained:
        _advise_setting(session, result)
    return code


def _advise_setting(session: Session, result: EvidenceResult) -> None:
    """Name the missing setting, a client host or a password, that kept users or keys from being listed."""
    context = session.connection.context_of(result.cluster)
    evidence = result.report.evidence
    if evidence.needs_no_login:
        return
    if evidence.users is None:
        if not has_client_host(context):
            session.out.advise("to check users too, " + client_hint(context, "host"))
    elif EvidenceLevel.LOGIN in result.levels and not any(entry.user for entry in context.tokens):
        failed_without_terminal = EvidenceLevel.LOGIN in evidence.failures and not session.out.interactive
        has_password = session.connection.logins.has_password(result.cluster)
        if not (context.user and context.password) or (failed_without_terminal and not has_password):
            owners = list_names([other.user for other in evidence.unlisted if not other.accepted]) or "crypto users"
            hint = session.connection.use(PasswordPlaces).missing_login_hint(evidence.cluster_id)
            session.out.advise(f"to check the keys of {owners} too, " + hint)


def _show_comparison(session: Session, result: ComparisonResult, request: SyncRequest) -> int:
    """Print a comparison of HSMs or tokens, suggest the next check, and return the exit code.

    `result.vanished` are keys and users that had a problem earlier and are now gone without a logged deletion.
    `result.each_hsm_of` is the cluster whose HSMs were read through a client host; it is None if PKCS#11 was used.
    """
    answer = comparison_document(result, session.connection.aws_requests)
    vanished = [finding.sentence for finding in result.vanished if finding.sentence not in result.says]
    warnings = (*answer.warnings, *vanished)
    region = None
    if result.each_hsm_of:
        warnings += (_EXPERIMENTAL,)
        region = result.each_hsm_of.region
    code = session.show(CHECK, answer, region=region, warnings=warnings, code=result.exit_code)
    _suggest_next_check(session, result, request)
    if result.has_outdated_baseline:
        options = {"--baseline": "", "--save-baseline": request.requirements.baseline_path}
        session.suggest(Command("sync check", cluster=SAME_CLUSTER, options=options, repeats=True))
    return code


def _suggest_next_check(session: Session, result: ComparisonResult, request: SyncRequest) -> None:
    """Suggest what to run after reading single HSMs, and the steps for keys that were not listed.

    Keys that are still changing (`report.unsettled`) need only time, so the same check is suggested again.
    """
    report = result.report
    # A gap is a finding that the keys of a required crypto user were not listed.
    for gap in result.gaps:
        for step in gap.steps:
            session.out.advise(str(Fix(command=step.command, says=step.title or step.says)))
    if result.each_hsm_of:
        check = Command("sync check", cluster=result.each_hsm_of.cluster_id, options={"--client": request.client or ""})
        if report.unsettled and not report.differences:
            session.suggest(check.with_changes(options={"--via": EACH_HSM}))
    elif request.via == LAB_NODE and report.verdict in (SyncVerdict.INCOMPLETE, SyncVerdict.UNKNOWN):
        check = Command("sync check", cluster=only_cluster(reading.replica for reading in report.readings))
        if report.unsettled and not report.unreadable:
            check = check.with_changes(options={"--via": LAB_NODE})
        session.suggest(check)


def _save_baseline(session: Session, result: ComparisonResult, file: Path, earlier_file: Path | None) -> None:
    """Save the keys of this check as a baseline.

    If the check has just failed against `earlier_file` and `file` is the same file, only warn: overwriting it would
    hide the loss.

    Raises Unreachable if a replica or some keys could not be read, because the baseline would lack those keys.
    """
    report = result.report
    keys_changed = result.baseline is not None and (not result.baseline.kept or result.baseline.unread_users)
    if keys_changed and earlier_file and file.exists() and file.samefile(earlier_file):
        why = "because keys are missing, changed or not listed; to accept that, omit --baseline"
        session.out.say(f"warning: {file} was not updated, {why}")
        return
    if report.unreadable:
        names = ", ".join(reading.replica.name for reading in report.unreadable)
        raise Unreachable(
            "--save-baseline", f"{names} could not be read", "try again when every HSM and token can be read"
        )
    if report.unread_keys:
        raise Unreachable("--save-baseline", report.unread_keys[0], "try again when every key can be read")
    listed_at = min(inventory.taken_at for inventory in inventories_of(report.readings))
    dropped = list(_dropped_keys(session, result, file))
    save_baseline(file, make_baseline(report.readings, listed_at))
    for keys in dropped:
        session.out.say(f"warning: {file} no longer has {keys}")
    if not keys_changed:
        session.connection.use(SyncChecks).accept_losses(result, str(file.resolve()))


def _dropped_keys(session: Session, result: ComparisonResult, file: Path) -> Iterator[str]:
    """Describe the keys that replacing this file would forget, although nothing explains their absence."""
    if not file.is_file():
        return
    try:
        replaced = load_baseline(file)
    except HsmctlError:  # saving it anew is the cure for a damaged file
        return
    changes = session.connection.use(SyncChecks).compare_with_baseline(result, replaced)
    if changes and changes.losses:
        names = ", ".join(dict.fromkeys(short_label(str(loss.key.identity)) for loss in changes.losses))
        yield f"{pluralize(len(changes.losses), 'missing key')} that hsmctl has no record of deleting: {names}"
    if changes and changes.unread_users:
        yield f"the keys of {user_names(changes.unread_users)}, which this check could not list"
