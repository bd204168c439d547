"""Tests durable actors and workflows on the real engines, without a cluster and without waiting."""

from tiebeam.testing._kit import HistoryEntry, Kit, KitError, KitWorkflow

__all__ = ["HistoryEntry", "Kit", "KitError", "KitWorkflow"]
