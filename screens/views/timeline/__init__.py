"""The Events tab, and the recent events that other views show."""
