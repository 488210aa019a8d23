"""Data classes and checks for restore tests, failover and capacity, without any I/O."""
