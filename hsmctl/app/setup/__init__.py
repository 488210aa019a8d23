"""The guided setup behind `config setup` and the first start of the terminal UI.

It leads from an AWS profile to a saved context and a check of all keys. `service.py` is the entry point.
"""
