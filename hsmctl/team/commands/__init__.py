"""The commands `team` and `journal`."""
