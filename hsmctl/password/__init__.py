"""Where the passwords of clusters are kept, which clusters read each place, and how one is replaced."""
