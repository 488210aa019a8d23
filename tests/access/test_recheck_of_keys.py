"""A change of keys is followed by a check only if one of its steps names a key that has a problem."""

import pytest
from support.state.remembered import found, keep
from support.world import CLUSTER, NOW
from support.world_faults import healthy

from hsmctl.access.recheck import Rechecks
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind, SyncFinding, SyncSeverity
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

MISSING = SyncFinding(EvidenceKind.KEY, "kek", "", SyncSeverity.DRIFT, EvidenceLevel.LOGIN, references=("0x1",))


class RecordedRechecks(Rechecks):
    checked = False

    def check(self, *_arguments, **_options):
        self.checked = True


@pytest.mark.parametrize(
    ("inputs", "checked"),
    [
        ({"label": b"kek".hex()}, True),
        ({"label": "kek"}, True),
        ({"reference": "0x1"}, True),
        ({"label": "kek2"}, False),
    ],
)
def test_the_steps_decide_and_not_the_title(inputs, checked):
    connection = healthy().hsmctl()
    keep(connection, found(MISSING))
    step = Step(action="delete", says="delete", inputs=inputs)
    rechecks = RecordedRechecks(connection)
    rechecks.after(
        Plan(title="delete kek2", region="", account="", made_at=NOW, cluster_id=CLUSTER, steps=(step,), noun="key")
    )
    assert rechecks.checked is checked
