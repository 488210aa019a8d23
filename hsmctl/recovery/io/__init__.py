"""Files, client hosts and AWS, as recovery needs them."""
