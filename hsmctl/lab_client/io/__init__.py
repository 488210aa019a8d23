"""The adapter through which the `hsmctl lab` commands run the emulator's own program."""
