"""Names all that a job lacks in one error: the first, which decides the exit code, with the others as `also`."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from hsmctl.base.errors import Conflict, HsmctlError, Interrupted, UsageError


def one_error(errors: Sequence[HsmctlError]) -> HsmctlError:
    """Return the first error, with each different one among the others as `also`."""
    distinct: dict[str, HsmctlError] = {}
    for error in errors:
        distinct.setdefault(str(error), error)
    first, *others = distinct.values()
    first.also = tuple(others)
    return first


@contextmanager
def naming_also(
    kind: type[HsmctlError] | tuple[type[HsmctlError], ...], *checks: Callable[[], object]
) -> Iterator[None]:
    """If a planner stops with an error of this kind, add what it has not come to.

    Args:
        checks: Each raises UsageError or Conflict if an input of the plan is missing, whatever the others find.
    """
    try:
        yield
    except Interrupted:
        raise
    except kind as first:
        errors = [first]
        for check in checks:
            try:
                check()
            except (UsageError, Conflict) as error:
                errors.append(error)
        one_error(errors)
        raise
