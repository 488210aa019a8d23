"""Recovery: drills that prove backups, what the loss of a zone would mean, and capacity."""
