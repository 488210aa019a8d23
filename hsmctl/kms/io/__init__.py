"""Requests to KMS and EC2."""
