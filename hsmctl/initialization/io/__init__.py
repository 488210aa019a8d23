"""The input and output of initialization: CA files, hardware certificates, and commands on a client host."""
