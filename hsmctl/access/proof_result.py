"""The step result that says how a password was tested after it was set."""

PASSWORD_TEST = "password_test"  # noqa: S105 - the name of a step result
LOGIN_WORKS = "a login works"
"""Its only value that leaves no doubt."""
