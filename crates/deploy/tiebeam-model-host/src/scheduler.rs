//! Connects the queue of a replica with its engine.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};
use tiebeam_models::request::Request;
use tiebeam_models::{ModelError, ModelErrorKind};
use tiebeam_wire::Instant;
use tiebeam_world::{lock, now, sleep_until_deadline};
use tokio::sync::{Notify, mpsc};

use crate::engine::{Engine, Parts, Prepared};
use crate::metrics::ModelMetrics;
use crate::queue::{Entry, Queue, REQUESTS_MAX, Refusal, Step};

/// A replica that is ready, whatever its engine.
pub(crate) trait Submit: Send + Sync {
    /// Admits a request, on the fast path if it has a deadline. Dropping the answer withdraws it.
    fn submit(&self, request: Request, deadline: Option<Instant>) -> BoxFuture<'_, Result<Parts, ModelError>>;

    /// Returns the number of requests that wait, on the fast path and on the slow one.
    fn queue_lengths(&self) -> [usize; 2];
}

type Errors = mpsc::UnboundedSender<ModelError>;

/// A request in the queue. Its channel is closed when its caller has gone.
type Waiting<E> = (Arc<<E as Engine>::Work>, Errors);

pub(crate) struct Scheduler<E: Engine> {
    pub(crate) engine: E,
    /// None once the engine has ended.
    queue: Mutex<Option<Queue<Waiting<E>>>>,
    changed: Notify,
    metrics: Arc<ModelMetrics>,
}

/// Closes the queue when the scheduler stops running, so that its requests go to another replica.
struct Closer<'a, E: Engine>(&'a Scheduler<E>);

impl<E: Engine> Scheduler<E> {
    pub(crate) fn new(engine: E, metrics: Arc<ModelMetrics>) -> Self {
        let mut queue = Queue::new(engine.limits());
        if let Some((cost, time)) = engine.warm_up() {
            queue.record(cost, time);
        }
        Self { engine, queue: Mutex::new(Some(queue)), changed: Notify::new(), metrics }
    }

    /// Lets the requests of the slow path that haven't begun go to another replica.
    pub(crate) fn shed_slow(&self) {
        if let Some(queue) = &mut *lock(&self.queue) {
            queue.shed_slow();
        }
    }

    /// Runs batches until the engine ends. Then fails those that it had, and returns the reason.
    pub(crate) async fn run(&self) -> String {
        let _closer = Closer(self);
        let mut ended = self.engine.ended();
        let mut batches = FuturesUnordered::new();
        let mut running = BTreeMap::<u64, (AbortHandle, Vec<Errors>)>::new();

        loop {
            let wake_at = match self.step() {
                Step::Run(id, pieces) => {
                    self.metrics.record_batch(pieces.iter().map(|(_, inputs, waited)| (inputs.clone(), *waited)));
                    let (batch, errors) =
                        pieces.into_iter().map(|((work, errors), inputs, _)| ((work, inputs), errors)).unzip();
                    let (batch, abort) = abortable(self.engine.run(batch));
                    running.insert(id, (abort, errors));
                    batches.push(batch.map(move |result| (id, result)));
                    continue;
                }
                Step::Preempt(id) => {
                    if let Some((abort, _)) = running.remove(&id) {
                        abort.abort();
                    }
                    continue;
                }
                Step::Expire((_, errors)) => {
                    drop(
                        errors
                            .send(ModelErrorKind::Timeout.because("the requests before it took longer than expected")),
                    );
                    continue;
                }
                Step::Wait(until) => until,
            };

            tokio::select! {
                biased;
                reason = &mut ended => {
                    let error = ModelErrorKind::Engine.because(&reason);
                    running.values().flat_map(|(_, errors)| errors).for_each(|errors| drop(errors.send(error.clone())));
                    return reason;
                }
                Some((id, result)) = batches.next() => {
                    if let (Some((_, errors)), Ok(result)) = (running.remove(&id), result) {
                        self.finish(id, result, &errors);
                    }
                }
                () = self.changed.notified() => {}
                () = sleep_until_deadline(wake_at) => {}
            }
        }
    }

    fn step(&self) -> Step<Waiting<E>> {
        lock(&self.queue).as_mut().map_or(Step::Wait(None), |queue| {
            queue.retain(|(_, errors)| !errors.is_closed());
            queue.step(now())
        })
    }

    fn finish(&self, id: u64, result: Result<(), ModelError>, requests: &[Errors]) {
        if let Some(queue) = &mut *lock(&self.queue) {
            match &result {
                Ok(()) => queue.complete(id, now()),
                Err(_) => queue.abandon(id, now()),
            }
        }

        if let Some(error) = result.err().filter(|error| error.kind() != ModelErrorKind::Unavailable) {
            for errors in requests {
                drop(errors.send(error.clone()));
            }
        }
    }
}

impl<E: Engine> Submit for Scheduler<E> {
    fn submit(&self, request: Request, deadline: Option<Instant>) -> BoxFuture<'_, Result<Parts, ModelError>> {
        Box::pin(async move {
            let is_stream = request.is_stream;
            let Prepared { work, costs, answer } = self.engine.prepare(request).await?;
            let (errors, mut failure) = mpsc::unbounded_channel();
            let now = now();
            let entry = Entry::new((Arc::new(work), errors), costs, deadline, now);

            if let Some(queue) = &mut *lock(&self.queue) {
                queue.retain(|(_, errors)| !errors.is_closed());
                let admitted = queue.admit(if is_stream { entry.streamed() } else { entry }, now);
                admitted.map_err(|refusal| overloaded(&refusal))?;
            }

            self.changed.notify_one();
            Ok(stream::select(answer, stream::poll_fn(move |context| failure.poll_recv(context)).map(Err)).boxed())
        })
    }

    fn queue_lengths(&self) -> [usize; 2] {
        lock(&self.queue).as_ref().map(Queue::lengths).unwrap_or_default()
    }
}

impl<E: Engine> Drop for Closer<'_, E> {
    fn drop(&mut self) {
        *lock(&self.0.queue) = None;
    }
}

fn overloaded(refusal: &Refusal) -> ModelError {
    let reason = match refusal {
        Refusal::Full => format!("{REQUESTS_MAX} requests wait for it, the limit"),
        Refusal::TooLate(needed) => {
            format!("it would take about {} ms, too long to reach the caller by the deadline", needed.as_millis() + 1)
        }
        Refusal::DelaysOthers => "it needs its time for the requests that it has".to_owned(),
    };
    ModelErrorKind::Overloaded.because(reason)
}
