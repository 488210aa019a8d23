"""Gives the tests the same signals, umask, locale, time zone and variables, whoever starts them and however."""

import locale
import os
import signal
import time

_CALLERS_PREFIXES = ("AWS_", "HSMCTL_", "LC_", "XDG_", "TEXTUAL", "SSH_", "SUDO_", "TMUX")
_CALLERS_NAMES = ("NO_COLOR", "FORCE_COLOR", "COLORTERM", "COLUMNS", "LINES", "LANGUAGE", "PAGER", "SOFTHSM2_CONF")
_KEPT = ("HSMCTL_SOFTHSM",)
_VARIABLES = {
    "AWS_EC2_METADATA_DISABLED": "true",
    "LANG": "C.UTF-8",
    "TERM": "xterm-256color",
    "TZ": "UTC",
    "MOTO_EC2_LOAD_DEFAULT_AMIS": "false",  # seconds for each emulated EC2, and no test starts an image
}


def reset_surroundings() -> None:
    """Drop the caller's choices, for this process and its children."""
    for name in list(os.environ):
        if name not in _KEPT and (name.startswith(_CALLERS_PREFIXES) or name in _CALLERS_NAMES):
            del os.environ[name]
    os.environ.update(_VARIABLES)
    time.tzset()
    locale.setlocale(locale.LC_CTYPE, "C.UTF-8")
    os.umask(0o022)
    _reset_signals()


def _reset_signals() -> None:
    """A job in the background of a script ignores SIGINT and SIGQUIT, and one under nohup SIGHUP."""
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGQUIT, signal.SIGTERM, signal.SIGALRM, signal.SIGCHLD):
        signal.signal(number, signal.SIG_DFL)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)  # still ignored, but not by the programs that tests start
