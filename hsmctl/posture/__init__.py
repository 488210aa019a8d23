"""The security audit of clusters and their AWS account, known as `hsmctl posture`.

`posture.py` reads the facts, the rules in `rules/` judge them, and `commands/` prints the results or writes a report.
"""
