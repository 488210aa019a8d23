"""The Sync tab."""
