"""Access to manifest files, client hosts and AWS quotas for the recovery commands."""
