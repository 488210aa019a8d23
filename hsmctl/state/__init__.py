"""Stores what hsmctl must know between commands.

The journal's *summary* is the small part of it that most commands need (`change/rules/summary.py`); it is a cache,
which can be rebuilt from the records.

The *history* has earlier sync checks and *observations*: what each command could see of a cluster, and what was wrong
there (`rules/observation.py`). `remember.py` writes observations and `recall.py` reads them. *Initializations* say how
far the set-up of each new cluster has come, and *logins* which passwords were refused.

`LocalState` keeps all of it in this machine's state folder. If the context names a team's S3 bucket, `SharedState`
keeps it there. Services reach either through the connection, as `connection.journal` or `connection.history`.
"""
