"""What the shared state asks of S3 and of the state folder."""
