"""State that the machines of a team share in S3: journal, locks, holds, initializations and checks."""
