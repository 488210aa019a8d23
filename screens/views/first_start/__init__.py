"""The panels and the setup dialog that `hsmctl ui` shows when nothing is configured yet."""
