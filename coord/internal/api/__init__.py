"""Checks the arguments of public functions, explains mistakes, and marks classes for the bridge."""
