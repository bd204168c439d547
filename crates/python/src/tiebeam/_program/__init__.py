"""Connects a program to a node, and answers its requests."""
