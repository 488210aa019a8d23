"""Reports the health of clusters: the commands `status`, `metrics` and `timeline`.

`status.py` reads the facts about each cluster, and `rules/status.py` turns them into one ranked list of problems. The
command, the metrics and the terminal UI all show that list. `timeline.py` merges the events of CloudTrail, the HSMs'
audit logs and hsmctl's journal.
"""
