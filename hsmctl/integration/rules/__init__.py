"""Generates the files of an integration and judges what was read from its host, without any I/O."""
