//! Copies topics and the offsets of groups from and to other Kafka brokers.
