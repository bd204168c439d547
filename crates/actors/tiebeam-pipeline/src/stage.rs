//! The traits that users implement: producers, processors and consumers.

use std::convert::Infallible;
use std::error::Error;
use std::future::Future;
use std::time::Duration;

use crate::Output;

/// Any error. `?` converts errors to it, and so does `.into()` for texts.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// Emits events when other stages ask for them.
///
/// ```
/// # mod tiebeam { pub use tiebeam_pipeline as pipeline; }
/// use tiebeam::pipeline::{BoxError, Output, Producer};
///
/// struct Countdown(u64);
///
/// impl Producer for Countdown {
///     type Event = u64;
///
///     async fn produce(&mut self, demand: usize, output: &mut Output<u64>) -> Result<(), BoxError> {
///         while self.0 > 0 && output.len() < demand {
///             output.emit(self.0);
///             self.0 -= 1;
///         }
///         Ok(())
///     }
/// }
/// ```
pub trait Producer: Send + 'static {
    /// The type of the events that it emits.
    type Event: Send + Sync + 'static;

    /// Emits up to `demand` events, which is at least 1. If it emits more, the rest waits until somebody asks for it.
    ///
    /// Wait here until there is at least one event: a call that emits nothing ends the stage. When the pipeline is
    /// [drained](crate::RunningPipeline::drain), the future is dropped at an await point; what it has emitted is kept.
    ///
    /// # Errors
    /// After an error the worker is restarted, as after a panic.
    fn produce(
        &mut self,
        demand: usize,
        output: &mut Output<Self::Event>,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Emits events that it has accepted already, when the pipeline is [drained](crate::RunningPipeline::drain). The
    /// default emits nothing.
    ///
    /// # Errors
    /// After an error the worker is restarted, and calls this again.
    fn drain(&mut self, output: &mut Output<Self::Event>) -> impl Future<Output = Result<(), BoxError>> + Send {
        let _ = output;
        std::future::ready(Ok(()))
    }
}

/// Takes events and emits others.
///
/// Each event is handled completely or not at all: if the worker crashes while it handles an event, what it emitted for
/// this event is discarded, and the next worker gets the event again. After several attempts the event counts as
/// [failed](crate::Stage::attempts_max).
///
/// ```
/// # mod tiebeam { pub use tiebeam_pipeline as pipeline; }
/// use tiebeam::pipeline::{BoxError, Output, Processor};
///
/// struct Words;
///
/// impl Processor for Words {
///     type Input = String;
///     type Event = String;
///
///     async fn handle(&mut self, line: &String, output: &mut Output<String>) -> Result<(), BoxError> {
///         output.extend(line.split_whitespace().map(str::to_owned));
///         Ok(())
///     }
/// }
/// ```
pub trait Processor: Send + 'static {
    /// The type of the events that it takes.
    type Input: Send + Sync + 'static;
    /// The type of the events that it emits.
    type Event: Send + Sync + 'static;

    /// Handles one event.
    ///
    /// # Errors
    /// After an error the event is tried again.
    fn handle(
        &mut self,
        event: &Self::Input,
        output: &mut Output<Self::Event>,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Returns after how long without events [`idle`](Self::idle) is called. The default is never.
    fn idle_time(&self) -> Option<Duration> {
        None
    }

    /// Emits what should not wait for the next event. Called once for each pause of [`idle_time`](Self::idle_time); a
    /// pause that back-pressure causes doesn't count. The default emits nothing.
    ///
    /// # Errors
    /// After an error the worker is restarted, and waits for the idle time again.
    fn idle(&mut self, output: &mut Output<Self::Event>) -> impl Future<Output = Result<(), BoxError>> + Send {
        let _ = output;
        std::future::ready(Ok(()))
    }

    /// Emits what is left when there will be no more events. The default emits nothing.
    ///
    /// # Errors
    /// After an error the worker is restarted, and calls this again.
    fn finish(&mut self, output: &mut Output<Self::Event>) -> impl Future<Output = Result<(), BoxError>> + Send {
        let _ = output;
        std::future::ready(Ok(()))
    }
}

/// Takes events at the end of a pipeline. Crashes and errors have the same consequences as in a [`Processor`].
///
/// ```
/// # mod tiebeam { pub use tiebeam_pipeline as pipeline; }
/// use tiebeam::pipeline::{BoxError, Consumer};
///
/// #[derive(Default)]
/// struct Sum(u64);
///
/// impl Consumer for Sum {
///     type Event = u64;
///
///     async fn handle(&mut self, number: &u64) -> Result<(), BoxError> {
///         self.0 = self.0.checked_add(*number).ok_or("sum is too large")?;
///         Ok(())
///     }
/// }
/// ```
pub trait Consumer: Send + 'static {
    /// The type of the events that it takes.
    type Event: Send + Sync + 'static;

    /// Handles one event.
    ///
    /// # Errors
    /// After an error the event is tried again.
    fn handle(&mut self, event: &Self::Event) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Called when there will be no more events. The default does nothing.
    ///
    /// # Errors
    /// After an error the worker is restarted, and calls this again.
    fn finish(&mut self) -> impl Future<Output = Result<(), BoxError>> + Send {
        std::future::ready(Ok(()))
    }
}

/// Takes events in batches at the end of a pipeline, for example to write many rows at once.
///
/// ```
/// # mod tiebeam { pub use tiebeam_pipeline as pipeline; }
/// use tiebeam::pipeline::{BatchConsumer, BoxError};
///
/// struct Insert;
///
/// impl BatchConsumer for Insert {
///     type Event = String;
///
///     async fn handle(&mut self, rows: &[String]) -> Result<(), BoxError> {
///         println!("insert {} rows", rows.len());
///         Ok(())
///     }
/// }
/// ```
pub trait BatchConsumer: Send + 'static {
    /// The type of the events that it takes.
    type Event: Send + Sync + 'static;

    /// Handles a batch, which has at least one event.
    ///
    /// # Errors
    /// After an error the whole batch is tried again, unless it is [`RejectedEvents`](crate::RejectedEvents).
    fn handle(&mut self, events: &[Self::Event]) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Called when there will be no more events. The default does nothing.
    ///
    /// # Errors
    /// After an error the worker is restarted, and calls this again.
    fn finish(&mut self) -> impl Future<Output = Result<(), BoxError>> + Send {
        std::future::ready(Ok(()))
    }
}

/// A consumer as a processor that emits nothing.
pub(crate) struct ConsumerProcessor<C>(pub(crate) C);

impl<C: Consumer> Processor for ConsumerProcessor<C> {
    type Input = C::Event;
    type Event = Infallible;

    fn handle(
        &mut self,
        event: &C::Event,
        _: &mut Output<Infallible>,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        self.0.handle(event)
    }

    fn finish(&mut self, _: &mut Output<Infallible>) -> impl Future<Output = Result<(), BoxError>> + Send {
        self.0.finish()
    }
}
