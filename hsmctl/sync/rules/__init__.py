"""The values and decisions of the sync check: pure functions that use only the standard library.

`evidence/` judges a real cluster by what AWS and a client host report. `replicas/` compares HSMs or tokens that were
read separately. The files here serve both: the request, the result, the history and the operator's next steps.
"""
