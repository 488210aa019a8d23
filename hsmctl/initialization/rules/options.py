"""The names and defaults of options that both the commands and the plans of this area use."""

SECOND_ADMIN = "admin2"

SWITCH_CLIENT = "--switch-client"

ALLOW_UNREACHABLE = "--allow-unreachable"
