"""From an AWS profile to a check of all keys: the service behind `config setup` and the first start of the UI."""
