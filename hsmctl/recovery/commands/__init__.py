"""The commands `recovery`, `backup drill`, `cluster what-if` and `cluster capacity`."""
