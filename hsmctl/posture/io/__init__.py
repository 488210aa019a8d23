"""Reads the facts of the posture check from AWS and snapshots from files, and renders and verifies reports."""
