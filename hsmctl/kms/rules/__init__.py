"""Data classes and checks for KMS key stores and keys, without any I/O."""
