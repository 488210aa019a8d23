"""Sets up and checks integrations: servers and programs on client hosts that use keys on an HSM."""
