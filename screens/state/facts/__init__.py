"""What is known about the clusters, for all screens. Start with `fleet_state.py`."""
