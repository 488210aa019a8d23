"""The commands `recovery report`, `recovery manifest` and `recovery clean`.

`report` has two parts: `home` says whether the cluster can be restored in its own region, and `standby` whether another
region could take over.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path

import click

from hsmctl.base.command import advice_lines
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.secret import Prompt, PromptKind
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, OrClusterId, OutputPath, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import Noun, passphrase_file_option, verb
from hsmctl.cli.view import MonitoringResult, Page, View
from hsmctl.recovery.commands.finding_output import check_of, finding_lines
from hsmctl.recovery.output_kinds import MANIFEST_FILE
from hsmctl.recovery.rules.finding import BAD, OK, UNKNOWN, WARN, worst
from hsmctl.recovery.rules.proof import PROOF_AGE, RecoveryReport
from hsmctl.sync.rules.listing.key_scope import KeyScope

_HOME_HEADLINES = {BAD: "recovery is at risk", WARN: "restore test passed with warnings", OK: "restore test passed"}
_STANDBY_HEADLINES = {
    BAD: "is not ready for failover",
    UNKNOWN: "could not be checked for failover",
    WARN: "will be ready for failover after the steps below",
    OK: "is ready for failover",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ManifestWritten:
    """The output of `recovery manifest`: a summary of the manifest that was signed."""

    cluster_id: str
    file: str
    taken_at: datetime
    as_user: str
    keys: int
    hidden_keys: int
    """The number of keys that CloudWatch counted but no logged-in crypto user could list."""
    key_scope: KeyScope
    users: int
    sha256: str
    key_sha256: str
    """The SHA-256 of the signer's public key."""


@verb("report", "hsmctl -c prod recovery report", "hsmctl -c prod recovery report --max-age 30d -o nagios", checks=True)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--to", "target", metavar="REGION", help="Region that should take over. Default: search all regions.")
@click.option(
    "--max-age",
    type=Seconds(),
    default=f"{PROOF_AGE.days}d",
    show_default=True,
    help="Maximum age of the restore test and the manifest.",
)
@timeout_option()
def report(session: Session, cluster: str | None, target: str | None, max_age: float) -> int:
    """Show the last restore test, whether failover to another region would work, and what is missing.

    Exit code 1: something is missing. 6: something could not be read.
    """
    from hsmctl.recovery.report import RecoveryReports

    session.check_account()
    connection = session.connection
    age_limit = timedelta(seconds=max_age)
    selected_cluster = connection.account.cluster_or_only(cluster)
    recovery_report = connection.use(RecoveryReports).report(
        selected_cluster, seconds=seconds_left(), region=target, most=age_limit
    )
    return session.show(REPORT, recovery_report, region=selected_cluster.region, code=recovery_report.level.exit_code)


@verb(
    "manifest",
    "hsmctl -c prod recovery manifest --sign alice.pem",
    "hsmctl -c prod recovery manifest --sign 'pkcs11:token=audit;object=manifest' --out manifest.json",
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--sign", "key", metavar="KEY", required=True, help="Signing key, RSA or EC: a PEM file or PKCS#11 URI.")
@click.option(
    "--out", "copy", metavar="FILE", type=OutputPath(MANIFEST_FILE, dir_okay=False), help="Also write it to this file."
)
@click.option(
    "--client",
    type=Completed("client"),
    metavar="NAME",
    help="Client host to ask. Default: one that serves the cluster.",
)
@passphrase_file_option
@timeout_option()
def manifest(session: Session, cluster: str | None, key: str, copy: Path | None, client: str | None) -> int:
    """Sign the list of a healthy cluster's keys and users, which a restore test compares a backup with.

    With a manifest from before the backup, `backup drill` also finds what the cluster has lost since. Sign a new one
    after keys or users change. It is kept in the state folder and holds no secret. A key that is being copied is waited
    for, and a cluster whose HSMs differ is refused. It has the keys of every crypto user whose password is stored; exit
    code 6 if one of them could not log in.
    """
    from hsmctl.key.admin_login.signing_keys import SigningKeyOpener
    from hsmctl.recovery.manifests import Manifests

    session.check_account()
    connection = session.connection
    selected_cluster = connection.account.cluster_or_only(cluster)
    prompt = Prompt(PromptKind.PASSPHRASE, key)
    passphrase = partial(connection.logins.secret_for_change, prompt, None)
    signing_key = connection.use(SigningKeyOpener).open(key, passphrase, for_hsm=False)
    signed, scope = connection.use(Manifests).sign(
        selected_cluster, signing_key, host=client, copy=copy, seconds=seconds_left()
    )
    written = ManifestWritten(
        cluster_id=selected_cluster.cluster_id,
        file=str(signed.file),
        taken_at=signed.manifest.taken_at,
        as_user=signed.manifest.as_user,
        keys=len(signed.manifest.keys),
        hidden_keys=signed.manifest.hidden_keys,
        key_scope=scope,
        users=len(signed.manifest.users),
        sha256=signed.digest,
        key_sha256=signed.signer,
    )
    return session.show(
        MANIFEST, written, region=selected_cluster.region, code=ExitCode.PARTIAL if scope.has_failed else ExitCode.OK
    )


@verb(
    "clean",
    "hsmctl -c prod recovery clean --dry-run",
    "hsmctl -c prod recovery clean cluster-z9y8x7w6v5u --confirm 7w6v5u",
    rare=True,
)
@click.argument("temporary", cls=OrClusterId, required=False)
@changes
def clean(session: Session, temporary: str | None, options: ChangeOptions) -> int:
    """Delete the temporary cluster of a restore test that cannot be resumed, with its HSMs and backups."""
    from hsmctl.recovery.drills import Drills

    return run_change(session, options, lambda: session.connection.use(Drills).plan_clean(temporary))


noun = Noun("recovery", "Check disaster recovery: restore tests and failover.", report, manifest, clean)


def _report_lines(shown: RecoveryReport, page: Page) -> Iterator[str]:
    home = worst(shown.home)
    standby = worst(shown.standby)
    with_advice = {finding.topic for finding in (*shown.home, *shown.standby) if finding.fix}
    yield f"{home.mark.glyph} {page.clusters.short(shown.cluster_id)}: {_HOME_HEADLINES[home]}"
    yield from finding_lines(shown.home, page, with_advice)
    yield f"{standby.mark.glyph} {shown.standby_region or 'a second region'} {_STANDBY_HEADLINES[standby]}"
    yield from finding_lines(shown.standby, page, with_advice)


def _monitoring_result(shown: RecoveryReport) -> MonitoringResult:
    findings = (*shown.home, *shown.standby)
    ok_message = f"{_HOME_HEADLINES[OK]}, and {shown.standby_region} {_STANDBY_HEADLINES[OK]}"
    return check_of(
        {shown.cluster_id: findings}, ok_message, {"missing": sum(finding.level is not OK for finding in findings)}
    )


def _manifest_lines(shown: ManifestWritten, _: Page) -> Iterator[str]:
    scope = shown.key_scope
    contents = f"{pluralize(shown.keys, 'key')} and {pluralize(shown.users, 'user')}"
    yield f"{Mark.REPORTED.glyph} manifest of {shown.cluster_id}: {contents}"
    yield f"  {scope.line}"
    yield from (f"  {failure}" for failure in scope.failures)
    if scope.fix:
        yield from advice_lines("  next: ", scope.fix)
    yield f"  file {shown.file}"
    yield f"  signed by the key with SHA-256 {shown.key_sha256}"


REPORT: View[RecoveryReport] = View(
    schema="recovery.report@1",
    document=RecoveryReport,
    lines=_report_lines,
    names=lambda shown: [finding.topic for finding in (*shown.home, *shown.standby) if finding.level is not OK],
    items=lambda shown: (*shown.home, *shown.standby),
    check=_monitoring_result,
)
MANIFEST: View[ManifestWritten] = View(
    schema="recovery.manifest@1", document=ManifestWritten, lines=_manifest_lines, names=lambda shown: [shown.file]
)
