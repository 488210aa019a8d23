"""The audit log of an emulated HSM under heavy load, for the fault `logs-busy`.

A fictitious application adds a million entries a day. They are computed on demand, and interleaved by time with the
stored, real entries. `log_search.py` answers FilterLogEvents from the result.

Each request of the application logs three entries: a login, the unwrapping of a session key, and the closing of the
session. An entry's `kind` is its index among these three, its `number` is its index among all computed entries, and its
`position` is its index in the merged log.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from functools import lru_cache
from time import gmtime, strftime

from hsmctl.lab.aws.log_patterns import TermPattern
from hsmctl.lab.hsm.audit_log import HsmLogEntry, session_key_request

_MICROSECONDS_APART = 86_400
_HANDLE_CYCLE = 60_000
"""After this many requests, the handles of sessions and keys are used again."""
_MAX_HANDLE_DIGITS = 8
_ENTRY_TEMPLATES = session_key_request("web_cu")
_SEQUENCE = re.compile(r"(?<=Sequence No : )\w+")
_DIGIT = re.compile(r"[0-9a-f]")


class BusyLog:
    """The stored and the computed entries of one HSM, merged by time and numbered without gaps."""

    def __init__(self, stored: Sequence[HsmLogEntry], since: int, until: int) -> None:
        """Merge the stored entries, which are sorted by time, with those of the application.

        The application runs from `since` to `until`, in milliseconds since the epoch. If the two are equal, the log has
        only the stored entries.
        """
        self._stored = stored
        self._since = since
        self._computed = range(max(0, (until - since) * 1000 // _MICROSECONDS_APART))
        # A stored entry moves back by the number of computed entries that are not later than it.
        self._stored_positions = [
            position + bisect_right(self._computed, entry.milliseconds, key=self._computed_milliseconds)
            for position, entry in enumerate(stored)
        ]

    def positions(self, since: int, until: int) -> range:
        """Return the positions of the entries from `since` to `until` (milliseconds, both included)."""
        first = bisect_left(self._computed, since, key=self._computed_milliseconds)
        first += bisect_left(self._stored, since, key=_time_of)
        end = bisect_right(self._computed, until, key=self._computed_milliseconds)
        end += bisect_right(self._stored, until, key=_time_of)
        return range(first, end)

    def search(self, positions: range, pattern: TermPattern) -> Iterator[tuple[int, HsmLogEntry]]:
        """Yield the position and entry of each match of the pattern, in the order of `positions`.

        A position that is in `_stored_positions` holds a stored entry. Any other holds a computed one, whose number is
        the position minus the stored entries before it. If no kind of computed entry can match, only the stored entries
        are visited.

        Args:
            positions: The positions to search; the step is 1 for oldest first, and -1 for newest first.
            pattern: A CloudWatch Logs filter pattern, with terms that are required, excluded, or alternatives of which
                one must occur.
        """
        kinds = self._matching_kinds(positions, pattern)
        candidates: Sequence[int] = positions
        if not kinds:
            candidates = [position for position in self._stored_positions if position in positions][:: positions.step]
        for position in candidates:
            stored_before = bisect_left(self._stored_positions, position)
            number = position - stored_before
            if self._stored_positions[stored_before : stored_before + 1] == [position]:
                entry = self._stored_entry(stored_before, position)
            elif number % len(_ENTRY_TEMPLATES) in kinds:
                entry = HsmLogEntry(self._computed_milliseconds(number), self._computed_text(number, position))
            else:
                continue
            if pattern.matches(entry.text):
                yield position, entry

    def _stored_entry(self, index: int, position: int) -> HsmLogEntry:
        """Return a stored entry; if there are computed entries too, its position is its sequence number."""
        entry = self._stored[index]
        if not self._computed:
            return entry
        return HsmLogEntry(entry.milliseconds, _SEQUENCE.sub(f"{position:#x}", entry.text))

    def _computed_milliseconds(self, number: int) -> int:
        return self._computed_microseconds(number) // 1000

    def _computed_microseconds(self, number: int) -> int:
        return self._since * 1000 + number * _MICROSECONDS_APART

    def _computed_text(self, number: int, position: int) -> str:
        microseconds = self._computed_microseconds(number)
        request, kind = divmod(number, len(_ENTRY_TEMPLATES))
        return _ENTRY_TEMPLATES[kind].format(
            time=f"{_format_second(microseconds // 10**6)}.{microseconds % 10**6:06}, usecs:{microseconds}",
            sequence=hex(position),
            session=hex(0xF000000 + request % _HANDLE_CYCLE),
            key=0x1000000 + request % _HANDLE_CYCLE,
        )

    def _matching_kinds(self, positions: range, pattern: TermPattern) -> set[int]:
        """Return the kinds of computed entry that may match at these positions, so that the rest is skipped.

        This is a quick estimate; `search` still tests each remaining entry. A kind is ruled out if its template
        contains an excluded term, if a required term cannot occur in it, or if none of the alternatives can.

        A long number can occur only if it is part of one of the timestamps in this range. Any other term is compared
        with sample entries of the kind, after every hex digit in both was replaced by 0. The samples have sequence
        numbers of one to eight digits.
        """
        if not self._computed or not positions:
            return set()
        first, last = sorted((positions[0], positions[-1]))
        times = ""
        if any(map(_is_long_number, (*pattern.required, *pattern.alternatives))):
            # An entry's number is below its position by at most the number of stored entries.
            start = self._computed_microseconds(first - len(self._stored))
            end = self._computed_microseconds(last + 1)
            times = str(list(range(start, end, _MICROSECONDS_APART)))

        def may_have(kind: int, term: str) -> bool:
            """Return whether the term may occur in this kind of entry, with all hex digits as wildcards."""
            if _is_long_number(term):
                return term in times
            shapes = "".join(_DIGIT.sub("0", self._computed_text(kind, 16**digits)) for digits in range(8))
            return _DIGIT.sub("0", term) in shapes

        return {
            kind
            for kind, template in enumerate(_ENTRY_TEMPLATES)
            if not any(term in template for term in pattern.excluded)
            and all(may_have(kind, term) for term in pattern.required)
            and (not pattern.alternatives or any(may_have(kind, term) for term in pattern.alternatives))
        }


def _is_long_number(term: str) -> bool:
    """Return whether the term is a number so long that it can only be part of a timestamp."""
    return term.isdecimal() and len(term) > _MAX_HANDLE_DIGITS


def _time_of(entry: HsmLogEntry) -> int:
    return entry.milliseconds


@lru_cache(maxsize=16)
def _format_second(seconds: int) -> str:
    return strftime("%m/%d/%y %H:%M:%S", gmtime(seconds))
