"""Translates a command in the words of aws, kubectl, cloudhsm-cli or OpenSSL into the matching command of hsmctl.

`usage_hints.py` offers the result as "did you mean". Nothing is run.
"""

from collections.abc import Mapping, Sequence
from itertools import takewhile

import click


def _by_guess(guesses_by_meaning: Mapping[str, str]) -> Mapping[str, str]:
    return {guess: meaning for meaning, guesses in guesses_by_meaning.items() for guess in guesses.split(", ")}


_TOOL_NAMES = ("aws", "cloudhsm", "cloudhsmv2", "cli", "kubectl", "openssl")
_NOUNS = _by_guess(
    {
        "backup": "snapshot",
        "client": "host",
        "hsm": "node, instance, pod, replica, member, device",
        "key": "crypto, keypair, secret, object",
        "key cert": "cert, certificate",
        "kms store": "keystore, store",
        "lab": "emulator, simulator, sandbox",
        "net": "network, connectivity, connection, conn, reachability",
        "operation": "op, job",
        "posture": "compliance, security",
        "status": "health, healthcheck",
        "sync": "synchronization, replication, consistency",
        "sync hold": "hold",
        "timeline": "event, log",
        "token": "slot, softhsm, softhsm2, pkcs11, pkcs#11, p11, smartcard",
        "ui": "tui, gui, dashboard, console",
    }
)
"""hsmctl's noun for another word, in the singular."""
_PHRASES = _by_guess(
    {
        "backup drill": "backup test",
        "backup retain": "backup modify",
        "backup share": "put resource policy",
        "backup show": "get resource policy",
        "backup undelete": "backup restore",
        "backup unshare": "delete resource policy",
        "client check": "client diagnose, client doctor, client troubleshoot",
        "cluster activate": "activate",
        "cluster capacity": "hsm top, cluster top",
        "cluster init csr": "cluster csr, cluster get csr",
        "cluster init run": "cluster initialize, cluster init, initialize",
        "cluster scale": "scale, hsm scale, cluster resize",
        "cluster show": "list tags, cluster tags",
        "cluster tag": "tag resource, cluster label",
        "cluster untag": "untag resource",
        "cluster up": "cluster provision, cluster bootstrap, cluster deploy, cluster setup, cluster restore, provision",
        "config get-contexts": "config get contexts, config list contexts, context list, list contexts, contexts",
        "config set": "config set context",
        "config setup": "configure, setup",
        "config show": "config current context, config view, config list, config get",
        "config use-context": "use context, config use, config switch",
        "hsm list": "cluster hsm, hsm show, hsm describe, hsm info, hsm status",
        "key bench": "speed, bench, benchmark, key benchmark",
        "key copy": "key replicate",
        "key csr": "req, csr, key req, key cert request",
        "key decrypt": "decrypt",
        "key encrypt": "encrypt, enc",
        "key export": "key generate file, key public, key pubkey, key get public, get public key, pubkey",
        "key generate": "generate, genpkey, genrsa, genkey, keygen, ecparam",
        "key mac": "hmac, mac, key hmac",
        "key show": "key get, key attributes",
        "key selfsign": "key self sign",
        "key sign": "sign, dgst",
        "key unwrap": "unwrap",
        "key verify": "verify",
        "key wrap": "wrap",
        "kms key create": "kms create key",
        "kms key list": "kms list keys",
        "kms store create": "kms create custom",
        "lab up": "demo",
        "net explain": "net, net connectivity, net reachability, net vpc, net check, net status, net diagnose, "
        "net debug, net trace, net path, net analyze, net doctor, net verify, net show, net troubleshoot, "
        "cluster net, client net, hsm net, traceroute, vpc, route, routes, firewall, security group, acl, nacl",
        "net links": "peering, vpn, dx, directconnect, direct connect, tgw, transit gateway, links, vpc peering, "
        "net peering, net vpn, net dx, net tgw",
        "net probe": "ping, probe, connect, net test, net ping, hsm ping, cluster ping, client ping, connect test, "
        "s client",
        "posture check": "audit, cluster audit, posture",
        "status": "status, cluster status, cluster check, hsm check",
        "sync check": "sync, drift, sync status, sync verify, sync compare, sync show, key sync, key check, "
        "key compare, verify keys, key verify sync, key drift, key coverage, cluster sync, hsm sync, "
        "user sync",
        "sync diff": "diff, key diff, cluster diff, cluster compare, hsm diff, hsm compare",
        "sync repair": "key repair, key resync",
        "timeline": "timeline, cluster timeline, hsm timeline, audit timeline",
        "user change-password": "passwd, user passwd, user password, user reset password, user set password",
        "user list": "user show, user describe",
    }
)
"""The commands that differ by more than a synonym. The words have hsmctl's nouns, and the first two may be swapped."""
_VERBS = _by_guess(
    {
        "list show status": "get, ls, list",
        "show status": "describe, show, info, inspect, view, details",
        "create add generate set": "create, add, new",
        "generate": "gen",
        "delete remove": "delete, remove, rm, del, destroy, terminate",
        "modify set": "update, edit, patch, modify",
        "check": "test, validate, scan, audit",
        "status check": "status",
        "repair fix": "repair, fix, heal",
        "find": "search",
        "copy": "cp",
        "rename": "mv, relabel",
    }
)
"""For a verb of the other tools, the verbs of hsmctl to try, in order."""
_NO_SUCH_JOB = _by_guess(
    {
        "AWS takes no backup on request, only daily and when an HSM is added or removed": "backup create, backup add, "
        "backup new, backup take, backup make, backup now, backup start, backup run",
    }
)
"""Why no tool has a command for these words."""
_READING_VERBS = ("get", "describe", "show", "list", "check")


def meant_command(root: click.Group, arguments: Sequence[str]) -> str | None:
    """Return the command for words such as `get nodes` or `describe-backups`; None if they suggest none.

    Hyphens count as spaces, and noun and verb may come in either order. In `cluster add-hsm`, the later noun counts.
    """
    words = _command_words(arguments)
    if not words:
        return None
    if words[0] == "cluster" and (command := _two_word_command(root, words[1:])):
        return command
    if command := _two_word_command(root, words):
        return command
    noun = _noun_of(root, words[0])
    if noun == words[0] and noun in root.list_commands(click.Context(root)):
        return None  # it is the verb that is unknown
    if noun in _PHRASES:
        return _PHRASES[noun]
    if len(words) > 1:
        return f"{noun} --help" if noun != words[0] else None
    return _command_of(root, [noun, "list"])


def why_impossible(root: click.Group, arguments: Sequence[str]) -> str | None:
    """Return why CloudHSM cannot do what words such as `create-backup` ask for; None if that is not known."""
    words = [_noun_of(root, word) for word in _command_words(arguments)[:2]]
    return _NO_SUCH_JOB.get(" ".join(words)) or _NO_SUCH_JOB.get(" ".join(reversed(words)))


def _command_words(arguments: Sequence[str]) -> list[str]:
    text = " ".join(takewhile(lambda word: not word.startswith("-"), arguments))
    return [word for word in text.lower().replace("-", " ").replace("_", " ").split() if word not in _TOOL_NAMES]


def _two_word_command(root: click.Group, words: Sequence[str]) -> str | None:
    """Return the command that at least two words lead to."""
    if len(words) < 2:
        return None
    first, second, *rest = words
    if first in ("describe", "show", "get") and second.endswith("s"):
        first = "list"
    nouns = [_noun_of(root, first), _noun_of(root, second)]
    orders = [" ".join((*pair, *rest)).split() for pair in (nouns, reversed(nouns))]
    for order in (words, *orders):
        for length in (3, 2):
            if command := _PHRASES.get(" ".join(order[:length])):
                return command
    return next(filter(None, (_command_of(root, order) for order in (*orders, words))), None)


def _noun_of(root: click.Group, word: str) -> str:
    """Return hsmctl's noun for a plural or a synonym, and any other word as it is."""
    for form in (word, word.removesuffix("s")):
        if form in root.list_commands(click.Context(root)):
            return form
        if form in _NOUNS:
            return _NOUNS[form]
    return word


def _command_of(root: click.Group, words: Sequence[str]) -> str | None:
    """Follow nouns and a verb down the command tree. A noun without verbs is a command by itself."""
    context = click.Context(root)
    noun, *verbs = " ".join(words).split()
    command = root.get_command(context, noun)
    if command and not isinstance(command, click.Group):
        return noun if verbs[0] in _READING_VERBS else None
    path = [noun]
    for verb in verbs:
        if not isinstance(command, click.Group):
            break
        names = (verb, *_VERBS.get(verb, "").split())
        command = next(filter(None, [command.get_command(context, name) for name in names]), None)
        if command:
            path.append(str(command.name))
    return " ".join(path) if command else None
