"""Runs the functions of workflows, one turn at a time, and their steps."""
