"""Runs the methods of durable actors."""
