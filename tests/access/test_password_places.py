"""A secret or a parameter is one place, whether its name or its ARN is written."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.access.vault import OTHER, Vault
from support.world import ACCOUNT, CLUSTER, REGION

from hsmctl.aws.cluster import Certificates
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.entries import ClusterEntry, TokenEntry
from hsmctl.base.settings.hints import ClusterSection
from hsmctl.host.rules.user import Role
from hsmctl.password.places import PasswordPlaces, sources_by_user
from hsmctl.password.same_place import SecretLocation, is_same_place

HOME = SecretLocation("us-east-1", "111122223333")
SECRET = "secretsmanager:arn:aws:secretsmanager:us-east-1:111122223333:secret:"
PARAMETER = "ssm:arn:aws:ssm:us-east-1:111122223333:parameter"
USER = "crypto_user"
PLACE = f"ssm:/hsm/{USER}"
SOURCE = Source(SourceKind.PARAMETER, (f"/hsm/{USER}",))
THIRD = "cluster-c4d5e6f7g2h"


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ("secretsmanager:app", f"{SECRET}app-a1B2c3", True),
        ("secretsmanager:app#password", f"{SECRET}app", True),
        ("ssm:/hsm/app", f"{PARAMETER}/hsm/app", True),
        ("ssm:app", f"{PARAMETER}/app", True),
        ("secretsmanager:app", "secretsmanager:app-orders", False),
        (f"{SECRET}app-legacy", f"{SECRET}app-orders", False),
        ("secretsmanager:app#orders", f"{SECRET}app#staging", False),
        ("secretsmanager:app", "ssm:app", False),
        ("secretsmanager:app", "file:app", False),
        ("secretsmanager:app", f"{SECRET}app".replace("east", "west"), False),
        ("secretsmanager:app", f"{SECRET}app".replace("1111", "4444"), False),
    ],
)
def test_two_spellings(first, second, is_same):
    assert is_same_place(first, HOME, second, HOME) is is_same
    assert is_same_place(second, HOME, first, HOME) is is_same


@pytest.fixture
def vault(tmp_path) -> Vault:
    return Vault(tmp_path, "ssm")


@pytest.fixture
def add_context(vault, monkeypatch):
    """Return a function that writes a second context, named dr, whose crypto user reads a parameter."""
    config = vault.folder / "config.toml"
    monkeypatch.setenv("HSMCTL_CONFIG", str(config))
    vault.context = replace(vault.context, kind=ContextKind.AWS, clusters=(CLUSTER,))

    def write(parameter=f"/hsm/{USER}", **settings):
        lines = ["[context.dr]", f'user = "{USER}"', f'password = {{ ssm = "{parameter}" }}']
        lines += [f'{name} = "{value}"' for name, value in settings.items()]
        config.write_text("\n".join(lines))

    return write


def places(vault) -> PasswordPlaces:
    return vault.connect().use(PasswordPlaces)


def cluster(vault, cluster_id=CLUSTER):
    return vault.plane.held[cluster_id]


def add_newer_cluster(vault, cluster_id, days, **changes):
    oldest = cluster(vault)
    created = oldest.created + timedelta(days=days)
    vault.plane.held[cluster_id] = replace(oldest, cluster_id=cluster_id, created=created, hsms=(), **changes)


def shared_places_of(vault, user):
    shared = places(vault).find_shared_places(list(vault.plane.held.values()))
    return [place for place in shared if place.user == user]


def test_a_password_without_a_crypto_user_belongs_to_nobody():
    assert sources_by_user("", ClusterEntry(password=SOURCE)) == {}


def test_a_crypto_user_without_a_password_has_no_source():
    assert sources_by_user(USER, ClusterEntry()) == {}


@pytest.mark.parametrize("source", [Source(SourceKind.PROMPT), Source(SourceKind.FD, ("3",))], ids=["prompt", "fd"])
def test_a_password_that_is_given_anew_in_each_run_is_not_shared(vault, source):
    vault.add_cluster()
    vault.context = replace(vault.context, password=source, passwords={})
    assert places(vault).readers(cluster(vault), USER, source) == []


def test_a_password_that_was_set_on_this_cluster_has_no_other_owner(vault):
    vault.change(USER)
    assert places(vault).other_owners(cluster(vault), USER, SOURCE) == []


@pytest.mark.parametrize(("certificate", "count"), [("first", 0), ("second", 1)], ids=["a clone", "no clone"])
def test_only_clones_may_share_a_place(vault, certificate, count):
    vault.plane.held[CLUSTER] = replace(cluster(vault), certificates=Certificates(cluster="first"))
    add_newer_cluster(vault, OTHER, 1, certificates=Certificates(cluster=certificate))
    assert len(shared_places_of(vault, USER)) == count


def test_a_shared_place_is_reported_with_the_oldest_cluster_that_reads_it(vault):
    vault.plane.held[CLUSTER] = replace(cluster(vault), certificates=Certificates())
    add_newer_cluster(vault, OTHER, 1)
    add_newer_cluster(vault, THIRD, 2)
    older_ids = [place.clusters[0].split()[0] for place in shared_places_of(vault, USER)]
    assert older_ids == [CLUSTER, CLUSTER]


@pytest.mark.parametrize("days", [-1, 1], ids=["the newer lacks the user", "the older lacks the user"])
def test_a_place_is_not_shared_with_a_cluster_that_lacks_the_user(vault, days):
    vault.plane.held[CLUSTER] = replace(cluster(vault), certificates=Certificates())
    add_newer_cluster(vault, OTHER, days)
    vault.context.passwords["pay"] = vault.source("pay")
    assert shared_places_of(vault, "pay") == []


@pytest.mark.parametrize(
    ("crypto_user", "passwords", "setting"),
    [("", {}, "tokens.hsm.password"), (USER, {}, f"cluster.{CLUSTER}."), ("", {USER: SOURCE}, f"cluster.{CLUSTER}.")],
    ids=["only a token", "a crypto user", "a password of the user"],
)
def test_a_token_gets_the_own_place_only_if_nothing_else_names_the_password(vault, crypto_user, passwords, setting):
    token = TokenEntry(name="hsm", module="/lib/pkcs11.so", cluster=CLUSTER, user=USER, password=SOURCE)
    vault.context = replace(vault.context, user=crypto_user, passwords=passwords, tokens=(token,))
    assert setting in places(vault).own_place_command(cluster(vault), USER)


def test_a_cluster_that_the_context_names_as_its_only_one_needs_no_section(vault):
    vault.context = replace(vault.context, clusters=(CLUSTER,))
    assert places(vault).section(CLUSTER) is None


def test_the_only_cluster_of_a_listed_account_needs_no_section(vault):
    connection = vault.connect()
    connection.account.clusters()
    assert connection.use(PasswordPlaces).section(CLUSTER) is None


def test_a_cluster_gets_a_section_if_others_were_not_looked_for(vault):
    assert places(vault).section(CLUSTER) == ClusterSection(CLUSTER)


def test_one_of_two_clusters_gets_a_section(vault):
    vault.context = replace(vault.context, clusters=(CLUSTER, OTHER))
    assert places(vault).section(CLUSTER) == ClusterSection(CLUSTER)


@pytest.mark.parametrize("name", [OTHER, "planned"], ids=["an existing section", "a cluster to be created"])
def test_a_section_is_named_without_looking_for_its_cluster(vault, name):
    vault.context = replace(vault.context, cluster={OTHER: ClusterEntry()})
    assert places(vault).section(name) == ClusterSection(name)


def test_the_old_password_of_a_crypto_user_of_a_lone_cluster_needs_no_copy(vault):
    assert not places(vault).needs_copy(cluster(vault), USER, Role.CRYPTO_USER, PLACE)


def test_the_old_password_of_an_admin_needs_a_copy(vault):
    assert places(vault).needs_copy(cluster(vault), "admin", Role.ADMIN, "ssm:/hsm/admin")


def test_the_old_password_of_a_restored_cluster_needs_a_copy(vault):
    restored = replace(cluster(vault), source_backup_id="backup-q2w3e4r5t6y")
    assert places(vault).needs_copy(restored, USER, Role.CRYPTO_USER, PLACE)


def test_the_old_password_needs_a_copy_if_the_region_has_another_cluster(vault):
    vault.add_cluster()
    assert places(vault).needs_copy(cluster(vault), USER, Role.CRYPTO_USER, PLACE)


@pytest.mark.parametrize(
    ("region", "name", "holds"),
    [("eu-west-1", USER, False), (REGION, USER, True), ("eu-west-1", "other", True)],
    ids=["another region", "this region", "another parameter"],
)
def test_only_a_context_elsewhere_that_reads_the_place_keeps_it(vault, add_context, region, name, holds):
    add_context(f"arn:aws:ssm:{REGION}:{ACCOUNT}:parameter/hsm/{name}", region=region)
    assert places(vault).sole_use(cluster(vault), USER, PLACE).holds is holds


@pytest.mark.parametrize(
    ("own_account", "settings", "holds"),
    [
        (ACCOUNT, {"profile": "dr", "account_id": ACCOUNT}, False),
        (ACCOUNT, {}, False),
        (None, {"profile": "dr"}, True),
        (None, {"profile": "dr", "account_id": ACCOUNT}, True),
    ],
    ids=["one account id", "one profile", "no account ids", "only their account id"],
)
def test_another_context_has_the_clusters_of_its_account(vault, add_context, own_account, settings, holds):
    vault.add_cluster()
    vault.context = replace(vault.context, account_id=own_account)
    add_context(**settings)
    assert places(vault).sole_use(cluster(vault), USER, PLACE).holds is holds
