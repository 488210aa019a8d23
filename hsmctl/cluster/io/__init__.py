"""The AWS calls, file access and X.509 code behind the cluster services."""
