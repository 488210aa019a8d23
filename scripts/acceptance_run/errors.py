"""The ways in which the run, or one of its steps, ends early."""


class Refused(Exception):
    """The run does not start. The text has the reason and the fix."""


class StepFailed(Exception):
    """A step did not have the expected result."""

    def __init__(self, says: str, output: str = "") -> None:
        """`says` goes into the report as it is, so it has no name or id. `output` is redacted first."""
        super().__init__(says)
        self.says = says
        self.output = output


class StepSkipped(Exception):
    """A step would not be safe now. The text has no name or id."""


class OverLimit(Exception):
    """The run has taken longer, or has more HSMs, than it has announced. It goes straight to the clean-up."""
