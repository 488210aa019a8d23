"""The rules that choose the operator's next step."""
