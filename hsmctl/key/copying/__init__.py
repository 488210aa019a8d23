"""Plans and runs `key copy`: to an unrelated token, or to a clone of the cluster."""
