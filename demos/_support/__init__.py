"""The code that the demos share. Start with `runner.py`, which starts a demo's servers and processes."""
