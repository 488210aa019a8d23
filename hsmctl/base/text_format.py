"""Formats times, counts and names for the messages, tables and screens of every area.

Key labels and other names come from outside, and can be very long or contain control characters. The functions here
shorten and escape them, or quote them for a shell.
"""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

_LABEL_WIDTH = 64
_LONGEST_WORD = 480
"""The length above which a word is cut. It exceeds any URI with a label that CloudHSM accepts (127 bytes)."""


def duration(span: timedelta) -> str:
    """Format a length of time: `40 min`, `30 h`, `3 d`. Days begin at 48 hours, to tell 30 h from a limit of 26 h."""
    minutes = span // timedelta(minutes=1)
    if minutes < 60:
        return f"{minutes} min"
    if minutes < 48 * 60:
        return f"{minutes // 60} h"
    return f"{span.days} d"


def age(now: datetime, then: datetime | None) -> str:
    """Format the time since `then` as a `duration`, in seconds during the first minute. None gives a dash."""
    if then is None:
        return "–"
    seconds = max(0, int((now - then).total_seconds()))
    if seconds < 60:
        return f"{seconds} s"
    return duration(now - then)


def instant(moment: datetime | None) -> str:
    """Format a point in time in UTC, to the second."""
    if moment is None:
        return "–"
    return f"{moment.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"


def clock_time(now: datetime, moment: datetime) -> str:
    """Format a time in UTC to the minute, with its date unless that is today: `08:22`, `12-26 23:50`."""
    moment = moment.astimezone(UTC)
    if moment.date() == now.astimezone(UTC).date():
        return f"{moment:%H:%M}"
    return f"{moment:%m-%d %H:%M}"


def pluralize(number: int, noun: str) -> str:
    """Format the number and its noun: `1 key`, `1,204 keys`."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def count_of_total(number: int, total: int | None, noun: str) -> str:
    """Format a number with its noun, and with the total if that is known: `5 of 12 objects`."""
    if total is None:
        return pluralize(number, noun)
    return f"{number:,} of {pluralize(total, noun)}"


def exact_size(size: int) -> str:
    """Format a number of bytes in the largest unit that needs no rounding: `4 MiB`, `32 KiB`, `10,000 bytes`."""
    for unit, name in ((1024 * 1024, "MiB"), (1024, "KiB")):
        if size and not size % unit:
            return f"{size // unit:,} {name}"
    return pluralize(size, "byte")


def and_more(count: int) -> str:
    """Return the words that end a list from which `count` entries were left out."""
    return f"and {count:,} more"


def join_first_names(names: Sequence[str], most: int) -> str:
    """Join the first `most` names, and say how many more there are: `a, b and 2 more`."""
    if len(names) > most + 1:  # one more name is no longer than "and 1 more"
        return f"{', '.join(names[:most])} {and_more(len(names) - most)}"
    return ", ".join(names)


def list_numbers(noun: str, numbers: Sequence[int], most: int = 3) -> str:
    """Format the noun and the first of its numbers: `line 4`, `lines 4, 7, 9 and 12 more`."""
    return f"{noun}{'' if len(numbers) == 1 else 's'} {join_first_names(list(map(str, numbers)), most)}"


def shorten(name: str, width: int) -> str:
    """Return the name in at most `width` characters, cut in the middle, because ids differ at both ends."""
    if len(name) <= width:
        return name
    head = (width - 1) // 2
    return f"{name[:head]}…{name[len(name) - (width - 1 - head) :]}"


def with_short_paths(sentence: str, width: int) -> str:
    """Return a sentence that fits the width if dropping leading folders is enough: `…/etc/customerCA.crt`."""
    words = sentence.split(" ")
    while len(" ".join(words)) > width:
        paths = [
            index for index, word in enumerate(words) if word.startswith(("/", "~/", "…/")) and word.count("/") > 1
        ]
        if not paths:
            break
        longest = max(paths, key=lambda index: len(words[index]))
        words[longest] = "…/" + words[longest].split("/", 2)[2]
    return " ".join(words)


def short_label(label: str) -> str:
    """Return a label shortened for tables and sentences; labels can have thousands of characters."""
    return shorten(label, _LABEL_WIDTH)


def list_names(names: Sequence[str]) -> str:
    """List the first three names, shortened and escaped, and say how many more there are."""
    return printable(join_first_names(list(map(short_label, names)), 3))


def clip_long_words(line: str) -> str:
    """Return the line with very long words, such as URIs with long labels, cut in the middle."""
    if len(line) <= _LONGEST_WORD:
        return line
    return " ".join(shorten(word, _LONGEST_WORD) for word in line.split(" "))


def user_names(users: Sequence[str]) -> str:
    """Return the names of the users that read the keys; a token outside a cluster has one user without a name."""
    names = [user or "the token's user" for user in users]
    if len(names) > 1:
        return f"{', '.join(names[:-1])} and {names[-1]}"
    return names[0] if names else "nobody"


def printable(text: str) -> str:
    """Return the text with control characters and lone surrogates escaped, so that it is always one line."""
    if text.isprintable():
        return text
    return "".join(map(_escape_character, text))


def _escape_character(char: str) -> str:
    if char.isprintable():
        return char
    if ord(char) < 256:
        return f"\\x{ord(char):02x}"
    return f"\\u{ord(char):04x}"


def shell_word(value: object) -> str:
    """Return a name or path as one word of a command that people copy into a shell."""
    import shlex

    word = str(value)
    if word.isprintable():
        quoted = shlex.quote(word)
        return f"'{word}'" if quoted.startswith("=") else quoted  # zsh takes =NAME for the path of a program
    return f"$'{''.join(map(_in_dollar_quotes, word))}'"


def _in_dollar_quotes(char: str) -> str:
    """Escape a character for the shell's dollar quotes, because output never has control characters."""
    if char.isprintable() and char not in "'\\":
        return char
    is_raw_byte = "\udc80" <= char <= "\udcff"
    encoded = char.encode(errors="surrogateescape" if is_raw_byte else "surrogatepass")
    return "".join(f"\\{byte:03o}" for byte in encoded)


def elapsed_text(time: timedelta) -> str:
    """Format a length of time more precisely than `duration` does: `0.4 s`, `12 s`, `5 min`, `1 h 20 min`."""
    seconds = time.total_seconds()
    if seconds < 60:
        if seconds >= 1 or not seconds:
            return f"{seconds:.0f} s"
        return f"{seconds:.1f} s"
    minutes = round(seconds / 60)
    hours, extra_minutes = divmod(minutes, 60)
    return " ".join(
        part for part in (f"{hours} h" if hours else "", f"{extra_minutes} min" if extra_minutes else "") if part
    )
