"""The command line: one module for each noun; a command asks the connection and passes the answer to `output`."""
