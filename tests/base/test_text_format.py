"""Names are joined as a sentence joins them."""

import pytest

from hsmctl.base.text_format import user_names


@pytest.mark.parametrize(
    ("users", "text"),
    [
        ([], "nobody"),
        ([""], "the token's user"),
        (["app", "billing"], "app and billing"),
        (["app", "billing", "payments"], "app, billing and payments"),
    ],
)
def test_the_names_of_users_are_a_list(users, text):
    assert user_names(users) == text
