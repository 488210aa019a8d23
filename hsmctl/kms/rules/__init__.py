"""Values and decisions about KMS key stores and keys."""
