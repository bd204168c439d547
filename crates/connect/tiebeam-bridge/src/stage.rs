//! Makes a sink the last stage of a pipeline.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::sync::Arc;

use tiebeam_pipeline::{BatchConsumer, Batching, BoxError, RejectedEvents, Stage};

use crate::error::BridgeError;
use crate::sink::{Outbound, Sink};

/// Describes a stage that writes its events to the sink which `open` returns, each at least once.
///
/// After an error the stage opens the sink again and repeats the batch. `on_rejected` gets each event that the other
/// system will never take, with the reason. The stage then gives the event up.
pub fn sink_stage<E, S, F>(
    name: impl Into<String>,
    batching: Batching<E>,
    open: impl Fn() -> F + Send + Sync + 'static,
    on_rejected: impl Fn(&E, &str) + Send + Sync + 'static,
) -> Stage<E, Infallible>
where
    E: Clone + Into<Outbound> + Send + Sync + 'static,
    S: Sink,
    F: Future<Output = Result<S, BridgeError>> + Send,
{
    let functions = Arc::new((open, on_rejected));
    Stage::batch_consumer(name, batching, move || Writer {
        functions: Arc::clone(&functions),
        sink: None,
        event: PhantomData,
    })
}

struct Writer<E, S, O, R> {
    functions: Arc<(O, R)>,
    sink: Option<S>,
    event: PhantomData<E>,
}

impl<E, S, F, O, R> BatchConsumer for Writer<E, S, O, R>
where
    E: Clone + Into<Outbound> + Send + Sync + 'static,
    S: Sink,
    F: Future<Output = Result<S, BridgeError>> + Send,
    O: Fn() -> F + Send + Sync + 'static,
    R: Fn(&E, &str) + Send + Sync + 'static,
{
    type Event = E;

    async fn handle(&mut self, events: &[E]) -> Result<(), BoxError> {
        let (open, on_rejected) = &*self.functions;
        let sink = match self.sink.take() {
            Some(sink) => sink,
            None => open().await?,
        };

        let records: Vec<_> = events.iter().cloned().map(Into::into).collect();
        let mut rejected = RejectedEvents::default();
        for rejection in sink.write(&records).await? {
            on_rejected(&events[rejection.index], &rejection.reason);
            rejected.add(rejection.index, rejection.reason);
        }

        self.sink = Some(sink);
        rejected.into_result()
    }
}
