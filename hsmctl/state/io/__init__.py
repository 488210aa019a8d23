"""Reads and writes the files of this machine's state folder and the objects of a team's S3 bucket."""
