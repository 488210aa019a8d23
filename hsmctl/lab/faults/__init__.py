"""The failures that `hsmctl lab fault inject` can cause in the lab.

`fault.py` lists the kinds of fault, `injection.py` injects and clears them, and the other files implement their
effects.
"""
