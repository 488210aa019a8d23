"""Lists a cluster's keys through cloudhsm-cli, as every crypto user whose password is stored."""
