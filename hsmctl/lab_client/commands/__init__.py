"""The command-line commands under `hsmctl lab`, and how their results are printed."""
