"""What the first start shows and asks."""
