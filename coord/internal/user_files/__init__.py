"""Reads the files that a user names, and explains why one cannot be read."""
