//! Reads queues of RabbitMQ and publishes to its exchanges.
