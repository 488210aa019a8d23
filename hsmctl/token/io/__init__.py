"""The input and output for tokens: channels to the agent, its requests, and the record of refused PINs."""
