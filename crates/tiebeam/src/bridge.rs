//! Other systems as the ends of pipelines, and connectors of your own for declared bridges.
//!
//! The [guide] has examples.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/bridges.md")]

#[doc(inline)]
pub use tiebeam_bridge::{
    Bridge, BridgeContext, BridgeError, Connector, Counts, DRAIN_TIMEOUT, Declaration, Direction, InvalidBridge, Local,
    Origin, Outbound, Progress, Rejection, Secrets, Sink, dead_letter_topic, export, group, sink_stage,
};

/// Other Kafka brokers.
#[cfg(feature = "kafka-bridge")]
pub mod kafka {
    #[doc(inline)]
    pub use tiebeam_kafka_mirror::{
        Brokers, KafkaSink, Mechanism, Message, SOURCE_HEADER, Tls, source, source_with_dead_letters,
    };
}

/// RabbitMQ.
#[cfg(feature = "rabbitmq")]
pub mod rabbitmq {
    #[doc(inline)]
    pub use tiebeam_rabbitmq::{Broker, Destination, RabbitSink, source};
}
