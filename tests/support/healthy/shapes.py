"""The shapes of a healthy cluster, each as what it changes of a plain one, and the pairs of them that can occur."""

from dataclasses import dataclass
from datetime import timedelta
from itertools import combinations


@dataclass(frozen=True, kw_only=True)
class Shape:
    """A healthy cluster and its surroundings; the defaults are the plain one."""

    hsms_by_zone: tuple[int, ...] = (1, 1, 1)
    has_one_subnet: bool = False
    parked_by: str = ""
    has_joining_hsm: bool = False
    age: timedelta = timedelta(days=3)
    is_restored: bool = False
    name: str = "orders"
    has_key_store: bool = False
    has_own_user: bool = True
    """Whether the cluster has a crypto user that the context logs in as."""
    has_other_team: bool = False
    has_idle_user: bool = False
    has_mfa_user: bool = False
    is_hardened: bool = False
    """Whether it has admins with MFA, quorums of 2 of 3, enforced mutual TLS and a trusted wrapping key."""
    has_keys: bool = True
    is_busy: bool = False
    has_certificates: bool = False
    has_key_pairs: bool = False
    has_imported_key: bool = False
    hosts: tuple[str, ...] = ("app1",)
    """The client hosts that hsmctl can log in to."""
    hosts_without_login: tuple[str, ...] = ()
    workers: str = ""
    """A further client, of whose path AWS can never show all: a key of `WORKERS`."""
    stopped_host: str = ""
    second_password: str = ""
    """That of the crypto user on a second cluster; empty if there is none."""
    has_restore_test: bool = False
    is_viewer: bool = False
    keeps_state: bool = True

    @property
    def can_occur(self) -> bool:
        """Whether AWS allows it, and it does not contradict itself."""
        hsm_count = sum(self.hsms_by_zone)
        if self.has_key_store and (self.parked_by or self.has_one_subnet or hsm_count == 1):
            return False
        if self.has_key_store and self.is_hardened:
            return False
        if self.second_password and not self.has_own_user:
            return False
        if self.has_joining_hsm and hsm_count == 28:
            return False
        if self.parked_by and self.is_busy:
            return False
        return self.has_keys or not (self.is_busy or self.has_key_pairs or self.has_imported_key)


PASSWORD = "correct horse"
CHANGES = {
    "plain": {},
    "one-hsm": {"hsms_by_zone": (1, 0, 0)},
    "parked-by-hsmctl": {"parked_by": "hsmctl"},
    "parked-by-aws-cli": {"parked_by": "aws"},
    "one-subnet": {"has_one_subnet": True},
    "uneven": {"hsms_by_zone": (3, 1, 1)},
    "28-hsms": {"hsms_by_zone": (10, 9, 9)},
    "joining-hsm": {"has_joining_hsm": True},
    "ten-minutes-old": {"age": timedelta(minutes=10)},
    "restored-yesterday": {"age": timedelta(hours=20), "is_restored": True},
    "from-2021": {"age": timedelta(days=2000)},
    "terraform": {"name": ""},
    "key-store": {"has_key_store": True},
    "only-key-store": {"has_key_store": True, "has_own_user": False, "has_keys": False},
    "team-without-password": {"has_other_team": True},
    "user-without-keys": {"has_idle_user": True},
    "user-with-mfa": {"has_mfa_user": True},
    "two-passwords": {"second_password": "battery staple"},
    "hardened": {"is_hardened": True},
    "no-keys": {"has_keys": False},
    "busy": {"is_busy": True},
    "certificates": {"has_certificates": True},
    "key-pairs": {"has_key_pairs": True},
    "imported-key": {"has_imported_key": True},
    "no-host": {"hosts": ()},
    "hosts-without-login": {"hosts_without_login": ("web1", "web2")},
    "firewall": {"workers": "firewall"},
    "group-at-zero": {"workers": "group-at-zero"},
    "eks-with-leak": {"workers": "eks-with-leak"},
    "local": {"hosts": ("local",)},
    "stopped-host": {"hosts": ("app1", "app2"), "stopped_host": "app1"},
    "second-cluster": {"second_password": PASSWORD},
    "restore-test": {"has_restore_test": True},
    "viewer": {"is_viewer": True},
    "new-state-folder": {"keeps_state": False},
}


def possible_pairs() -> dict[str, Shape]:
    """Combine every two shapes that change different things and can occur together."""
    pairs = {}
    for (first_name, first), (second_name, second) in combinations(CHANGES.items(), 2):
        shape = Shape(**first | second)
        if first and first.keys().isdisjoint(second) and shape.can_occur:
            pairs[f"{first_name}+{second_name}"] = shape
    return pairs


SHAPES = {name: Shape(**changes) for name, changes in CHANGES.items()}
PAIRS = possible_pairs()
