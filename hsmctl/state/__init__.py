"""What hsmctl stores between commands.

- The *journal* records every change, and a *lock* keeps two changes of one cluster apart.
- The journal's *summary* has what commands still need of it (`change/rules/summary.py`); it can be made again.
- A *hold* blocks deletions in a cluster until an operator releases it.
- The *history* has earlier sync checks and observations (`rules/observation.py`); see `remember.py` and `recall.py`.
- *Initializations* say how far each new cluster has come, and *logins* which passwords were refused.

`LocalState` keeps all of it in this machine's state folder. If the context names a team's S3 bucket, `SharedState`
keeps it there. Services reach either through the connection, as `connection.journal` or `connection.history`.
"""
