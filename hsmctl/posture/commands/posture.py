"""The command group `hsmctl posture`, with its subcommands."""

from hsmctl.cli.verb import Noun
from hsmctl.posture.commands.check import check
from hsmctl.posture.commands.report import report, verify
from hsmctl.posture.commands.snapshot import diff, snapshot

noun = Noun("posture", "Audit the security of clusters and their AWS account.", check, snapshot, diff, report, verify)
