"""The decisions about clusters, HSMs, backups and audit logs, as pure functions without I/O."""
