"""The error of a test that cannot run here."""


class Unavailable(Exception):
    """This machine lacks a program or a right. That skips a slow test, and fails any other."""
