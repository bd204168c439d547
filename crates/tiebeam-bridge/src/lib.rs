//! The interface between topics and other systems, and the loops that copy records through it.
