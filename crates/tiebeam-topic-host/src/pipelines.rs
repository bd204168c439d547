//! Topics as the sources and destinations of pipelines.

mod spill;
mod state_format;
mod topic_flow;
mod topics;

pub use self::spill::TopicSpill;
pub use self::topic_flow::{TopicFlow, WindowedTopicFlow};
pub(crate) use self::topic_flow::{flow_producer, with_groups_replaced};
pub use self::topics::{from_topic, to_topic};
