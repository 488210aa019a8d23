"""The commands of `hsmctl kms`."""
