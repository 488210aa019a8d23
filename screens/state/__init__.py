"""Values that screens show, and the work that fetches them."""
