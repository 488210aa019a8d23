"""The rules of the posture check, and the code that judges facts by them. Nothing here reads from AWS or a host."""
