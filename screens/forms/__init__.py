"""What the form of each job asks and offers. No widgets: `job.py` says how to write one."""
