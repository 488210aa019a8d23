"""The ways in which the run, or one of its steps, ends early."""

UNEXPECTED_ANSWER = (LookupError, TypeError, ValueError, AttributeError)
"""What a step raises when a real answer lacks a member that the lab's has."""


class Refused(Exception):
    """The run does not start. The text has the reason and the fix."""


class StepFailed(Exception):
    """A step did not have the expected result."""

    def __init__(self, says: str, output: str = "") -> None:
        """`says` goes into the report as it is, so it has no name or id. `output` is redacted first."""
        super().__init__(says)
        self.says = says
        self.output = output


class ConnectionLost(StepFailed):
    """A program has lost its connection to AWS or to the host, so its result says nothing about hsmctl."""


class SignInFailed(Exception):
    """The profile has no credentials that work and lead to the run's account."""


class StepSkipped(Exception):
    """A step would not be safe now. The text has no name or id."""


class OverLimit(Exception):
    """The run has taken longer, or has more HSMs, than it has announced. It goes straight to the clean-up."""


class OwnerStopped(Exception):
    """The owner has chosen the clean-up after a failed step."""
