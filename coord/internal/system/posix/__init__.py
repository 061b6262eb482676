"""The implementations for Linux and macOS. Their docstrings say what callers may rely on."""
