"""Pure functions that turn facts about clusters into problems, metrics and events; `status.py` ties them together."""
