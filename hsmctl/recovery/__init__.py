"""Checks disaster recovery: restore tests of backups, the effects of losing a zone, and capacity limits."""
