"""The error with which a restore test ends if it has not passed."""

from hsmctl.change.rules.operation import OperationFailed
from hsmctl.recovery.rules.drill import DrillResult


class DrillNotPassed(OperationFailed):
    """Raised after a drill has cleaned up, so that every front end reports a failed or unknown result."""

    def __init__(self, result: DrillResult) -> None:
        super().__init__(str(result), hint=result.fix)
        self.exit_code = result.verdict.exit_code
