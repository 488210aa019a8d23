"""The commands that concern hsmctl as a whole, such as `config`, `doctor`, `help`, `operation` and `ui`."""
