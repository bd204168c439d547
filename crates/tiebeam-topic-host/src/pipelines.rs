//! Topics as the sources and destinations of pipelines.

mod spill;
mod state_format;
mod topic_flow;
mod topics;

pub use self::spill::TopicSpill;
pub use self::topic_flow::{TopicFlow, WindowedTopicFlow};
pub use self::topics::{from_topic, to_topic};
