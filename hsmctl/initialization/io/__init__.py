"""CAs, hardware certificates, and the places for new passwords."""
