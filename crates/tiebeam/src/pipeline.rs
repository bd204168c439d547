//! Pipelines: supervised stages with back-pressure, as `GenStage`, `Flow` and `Broadway` on the BEAM.
//!
//! A [`Pipeline`] connects stages: a [`Producer`] emits events, a [`Processor`] takes events and emits others, and a
//! [`Consumer`] takes events. A [`Flow`] builds the same from closures:
//!
//! ```
//! use tiebeam::System;
//! use tiebeam::pipeline::{BoxError, Flow, source};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), BoxError> {
//!     let numbers = source::iter("numbers", 1..=10_u64);
//!     let squares = Flow::from_stage("squares", numbers).map(|n| n * n);
//!     let printer = squares.for_each(|square| println!("{square}"));
//!     printer.start(&System::local()).await?.wait().await?;
//!     Ok(())
//! }
//! ```
//!
//! A stage emits only what later stages ask for, so memory stays bounded. A worker that crashes is restarted, and gets
//! its event again. Events are in memory: a producer that reads from a durable source learns through an [`Ack`] which
//! of them are handled.
//!
//! The feature `durable` adds stages that read and write topics. The [guide] shows them.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/pipelines.md")]

#[cfg(feature = "durable")]
#[doc(inline)]
pub use tiebeam_node::pipelines::{TopicFlow, TopicSpill, WindowedTopicFlow, from_topic, to_topic};
#[doc(hidden)]
pub use tiebeam_pipeline::measure;
#[doc(inline)]
pub use tiebeam_pipeline::{
    Ack, AckOutcome, BatchConsumer, Batching, BoxError, Consumer, Dispatcher, DispatcherKind, Flow, Input, InputClosed,
    Output, Overflow, Pipeline, PipelineEnded, PipelineError, PipelineInfo, Processor, Producer, RejectedEvents,
    RunningPipeline, Spill, Stage, StageInfo, StageKind, StageRef, Subscription, flow, input, input_with_spill, remote,
    running, source,
};
