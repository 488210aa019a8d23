"""The adapters of the status area: CloudTrail, CloudWatch, and the files and HTTP server for Prometheus."""
