"""One listing has the keys of every crypto user whose password is stored, and says whose it leaves out."""

import threading
from dataclasses import replace

import pytest
from support.host.memory_clients import ADMIN_PASSWORD, MemorySession
from support.sync.applications import context_with_passwords, hold_keys, owned_key, stored_password
from support.world import CLUSTER, HSMS, World

from hsmctl.base.asking import Asking, asking
from hsmctl.base.errors import Interrupted, PinRefused, Unreachable
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.listing.key_count import HighestKeyCount
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.sync.rules.listing.key_scope import KeyScope, UnlistedReason, UnlistedUser

KEYS = (
    owned_key(1, "own", "crypto_user"),
    owned_key(2, "invoices", "billing", shared={"payments": "full"}),
    owned_key(3, "invoices-public", "billing", object_class="public-key"),
    owned_key(4, "cards", "payments"),
)


@pytest.fixture
def world():
    world = World()
    hold_keys(world, *KEYS)
    return world


def never_asked(prompt):
    raise AssertionError(f"asked for the {prompt}")


def listed(world, context, ask=never_asked, occasions=Asking.NOTHING, **options):
    with asking(occasions):
        return world.hsmctl(context, ask=ask).use(KeyListings).list(world.plane.clusters()[0], **options)


def test_each_key_is_listed_once_with_its_owner(world, tmp_path):
    listing = listed(world, context_with_passwords(tmp_path, "admin", "billing", "payments"))
    assert {key.label: key.owner for key in listing.keys} == {key.label: key.owner for key in KEYS}
    assert len(listing.keys) == len(KEYS)
    assert sorted(world.consoles.cluster.attempts) == ["billing", "crypto_user", "payments"]
    assert listing.scope.line == "Covers all 4 keys of 3 crypto users."


def test_a_user_without_a_stored_password_is_named_and_not_asked_for(world, tmp_path):
    scope = listed(world, context_with_passwords(tmp_path, "billing", crypto_users=("payments",))).scope
    assert not scope.complete
    assert scope.line == "Covers 3 of 4 keys. 1 key of payments was not listed (certificates may count as keys)."
    assert "payments" in scope.fix


def test_an_operator_is_asked_only_for_the_users_that_the_context_names(world, tmp_path):
    prompts = []
    context = context_with_passwords(tmp_path, crypto_users=("Payments",))
    listing = listed(
        world, context, lambda prompt: prompts.append(prompt) or Secret(ADMIN_PASSWORD), occasions=Asking.CHECK
    )
    assert prompts == ["password of payments"]
    assert listing.scope.unlisted_users == ("billing",)


def test_ctrl_c_at_a_prompt_ends_the_listing(world, tmp_path):
    def interrupt(prompt):
        raise Interrupted(prompt, "interrupted")

    with pytest.raises(Interrupted):
        listed(world, context_with_passwords(tmp_path, crypto_users=("payments",)), interrupt, occasions=Asking.CHECK)


def test_kmsuser_is_not_logged_in_although_its_first_password_is_stored(world, tmp_path):
    hold_keys(world, *KEYS, owned_key(5, "of kms", "kmsuser"))
    listing = listed(world, context_with_passwords(tmp_path, "billing", "payments", "kmsuser"))
    assert "kmsuser" not in world.consoles.cluster.attempts
    assert [(other.user, other.reason) for other in listing.unlisted] == [("kmsuser", UnlistedReason.KMS)]


@pytest.mark.parametrize("fault", ["unreadable", "refused", "locked"])
def test_one_user_that_fails_costs_only_its_own_keys(world, tmp_path, fault):
    context = context_with_passwords(tmp_path, "billing", "payments")
    if fault == "unreadable":
        (tmp_path / "crypto_user.password").unlink()
    elif fault == "refused":
        stored_password(tmp_path, "crypto_user", "not the password")
    else:
        for users in world.consoles.cluster.users.values():
            users["crypto_user"] = replace(users["crypto_user"], failures=5)
    listing = listed(world, context)
    assert listing.listed_by == ("billing", "payments")
    assert listing.scope.unlisted_users == tuple(listing.errors) == ("crypto_user",)
    assert world.consoles.cluster.attempts.count("crypto_user") == (fault == "refused")


def listed_after_rotation(world, folder, new_password, source=None):
    """List keys, when the file of billing's password changes between its read and the login."""
    context = context_with_passwords(folder, "billing", "payments")
    if source:
        context = replace(context, passwords={**context.passwords, "billing": source})
    stored_password(folder, "billing", "the old password")
    connection = world.hsmctl(context)
    listings = connection.use(KeyListings)
    with connection.console.open(CLUSTER) as console:
        logins = listings.logins(CLUSTER, console.users())
        stored_password(folder, "billing", new_password)
        return listings.list_on_console(console, logins)


def test_a_password_that_is_rotated_just_before_the_login_costs_no_keys(world, tmp_path):
    assert listed_after_rotation(world, tmp_path, ADMIN_PASSWORD).scope.complete


@pytest.mark.parametrize("stored", ["the old password", "", "billing:a whole PIN"])
def test_the_refusal_stands_without_a_usable_new_password(world, tmp_path, stored):
    listing = listed_after_rotation(world, tmp_path, stored)
    assert isinstance(listing.errors["billing"], PinRefused)
    assert world.consoles.cluster.attempts.count("billing") == 1


def test_a_program_that_may_open_a_dialog_is_not_asked_again_after_a_refusal(world, tmp_path):
    program = Source(SourceKind.COMMAND, ("head", str(tmp_path / "billing.password")))
    assert "billing" in listed_after_rotation(world, tmp_path, ADMIN_PASSWORD, program).errors


def test_a_refused_typed_password_is_not_asked_for_again(world, tmp_path):
    context = context_with_passwords(tmp_path, crypto_users=("payments",))
    answers = [ADMIN_PASSWORD, "mistyped password"]
    listing = listed(world, context, lambda _: Secret(answers.pop()), occasions=Asking.CHECK)
    assert isinstance(listing.errors["payments"], PinRefused)


def test_a_named_user_that_the_cluster_lacks_is_an_error_but_hides_no_key(world, tmp_path):
    listing = listed(world, context_with_passwords(tmp_path, "billing", "payments", "gone", crypto_users=("gone",)))
    assert list(listing.errors) == ["gone"]
    assert listing.scope.complete


def listed_until_deadline(world, context, hangs):
    """List keys while the sessions hang whose keys `hangs` chooses; returns after they have ended too."""
    released = threading.Event()
    connection = world.hsmctl(context)
    listings = connection.use(KeyListings)

    def hang(session: MemorySession):
        if hangs(session.keys()[0]):
            released.wait(20)

    threads = set(threading.enumerate())
    with connection.console.open(CLUSTER) as console:
        logins = listings.logins(CLUSTER, console.users())
        listing = listings.list_on_console(console, logins, deadline=0.5, after_listing=hang)
        released.set()
        for thread in set(threading.enumerate()) - threads:
            thread.join(20)
    return listing


def test_a_user_that_hangs_costs_only_its_own_keys(world, tmp_path):
    context = context_with_passwords(tmp_path, "billing", "payments")
    listing = listed_until_deadline(world, context, lambda keys: KEYS[0] in keys)
    assert listing.listed_by == ("billing", "payments")
    assert listing.scope.failures == ("crypto_user: timed out",)


def test_four_users_list_at_a_time_and_none_logs_in_after_the_deadline(world, tmp_path):
    users = [f"app{number}" for number in range(7)]
    hold_keys(world, *(owned_key(number, user, user) for number, user in enumerate(users)))
    listed_until_deadline(world, context_with_passwords(tmp_path, *users), lambda _: True)
    assert len(world.consoles.cluster.attempts) == 4


@pytest.mark.parametrize(
    ("counts", "complete"),
    [((1.0, 1.0, 1.0), True), ((1.0, 2.0, 1.0), False), ((0.0, 0.0, 0.0), False), ((1.0, 1.0, None), False)],
    ids=["equal", "one HSM has more", "older than the listing", "one HSM has no count"],
)
def test_only_current_counts_of_every_hsm_show_that_other_users_have_no_keys(world, tmp_path, counts, complete):
    world.consoles.cluster.keys = KEYS[:1]
    world.estate.keys = {hsm: () if count is None else (count,) for hsm, count in zip(HSMS, counts, strict=True)}
    assert listed(world, context_with_passwords(tmp_path)).scope.complete is complete


def test_without_counts_the_other_users_are_named(world, tmp_path):
    world.estate.keys_error = Unreachable("CloudWatch")
    scope = listed(world, context_with_passwords(tmp_path)).scope
    assert scope.line == "Covers 2 keys of crypto_user. The keys of billing and payments were not listed."


def test_a_listing_that_lacks_announced_keys_is_incomplete_whatever_the_count():
    scope = replace(ClusterKeyListing().with_keys("billing", KEYS[1:3], missed_keys=1), count=HighestKeyCount(2)).scope
    assert not scope.complete
    assert scope.failures == ("billing: only 2 of 3 keys were listed",)


def test_the_owner_completes_a_public_key_that_another_user_listed_without_owner():
    listing = ClusterKeyListing().with_keys("payments", [replace(KEYS[2], owners={})]).with_keys("billing", [KEYS[2]])
    assert listing.keys == (KEYS[2],)


def test_a_sentence_names_only_some_of_many_users():
    others = [UnlistedUser(user=f"app{number}", reason=UnlistedReason.NO_PASSWORD, why="") for number in range(9)]
    assert KeyScope.of(380, ["ops"], others, 412).uncovered_sentence("compared by count") == (
        "32 keys of app0, app1, app2, app3 or 5 more users were compared by count (certificates may count as keys)."
    )
