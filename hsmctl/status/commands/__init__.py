"""The commands `status`, `metrics` and `timeline`, and the formatting of their output."""
