"""The screens that `:NAME` opens, and what they share."""
