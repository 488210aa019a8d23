"""Plans and runs the changes of existing keys."""
