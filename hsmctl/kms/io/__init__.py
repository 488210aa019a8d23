"""Sends the requests of the `kms` commands to KMS and EC2, and reads the customer CA's certificate."""
