"""The input and output for client hosts: SSH, terminals, remote files and the dialog with cloudhsm-cli."""
