"""The rules for replicas, which are read directly and compared key by key: tokens and single HSMs."""
