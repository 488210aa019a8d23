"""The files of the state folder, and the bucket in S3."""
