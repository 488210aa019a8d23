"""The rules that judge a cluster whose HSMs cannot be read one by one, by what AWS and a client host report.

`cluster_evidence.py` has the data, the `…_findings.py` files find the problems, and `cluster_verdict.py` joins them.
"""
