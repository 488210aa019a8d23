"""Says by which names `sync dismiss` finds a stored problem."""

from hsmctl.state.rules.lost_keys import is_lost_key, lost_key_of
from hsmctl.state.rules.observation import StoredFinding, Topic
from hsmctl.state.rules.ownership import OTHER_MACHINES, password_name


def dismissal_names(finding: StoredFinding) -> list[str]:
    """Return all names of a finding; the first is the one to list."""
    if is_lost_key(finding):
        return [finding.name, *filter(None, [lost_key_of(finding).reference]), finding.cause]
    if finding.machine:
        return [finding.name, OTHER_MACHINES]
    if finding.subject.topic is Topic.LOGIN:
        return [finding.subject.name, password_name(finding.subject.name)]
    if finding.subject.topic is Topic.CHECK or not finding.name:
        return [Topic.CHECK]
    if finding.key and finding.key.reference:
        return [finding.name, finding.key.reference]
    return [finding.name]


def advised_name(finding: StoredFinding) -> str:
    """Return the name for a printed command. For a key that is its label, if a command line can take that."""
    names = dismissal_names(finding)
    if finding.key and finding.name.isprintable() and not finding.name.startswith("-"):
        return names[0]
    return names[-1]
