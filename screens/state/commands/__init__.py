"""The UI's commands: which there are, when they apply, and how they are found."""
