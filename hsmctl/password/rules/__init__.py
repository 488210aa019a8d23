"""What follows from the place and the history of a password."""
