//! Random graphs, rates, demands and crashes, compared with a plain computation and with the limits that are promised.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use tiebeam_pipeline::{
    BoxError, Dispatcher, Output, Pipeline, Processor, RunningPipeline, Stage, StageRef, Subscription, source,
};
use tiebeam_wire::Instant;

use crate::support::{Apply, Seen, completed, system};

/// How many events of each source may be in flight to the first processor.
const SOURCE_DEMAND: usize = 9;

/// The difference between the first events of two sources.
const SOURCE_DISTANCE: u64 = 1_000;

/// How many events a partition keeps for each worker, in addition to what the worker has asked for.
const PARTITION_EVENTS_MAX: usize = 1_000;

#[derive(Clone, Debug)]
struct Source {
    events: u64,
    /// How many events it may emit in a second.
    rate: Option<u64>,
}

/// One layer of processors.
#[derive(Clone, Debug)]
struct Layer {
    workers: usize,
    demand: (usize, usize),
    /// How many events a processor makes of one, by its remainder.
    copies: Vec<usize>,
    /// A worker crashes once in this many events.
    crash_every: u64,
    /// A worker pauses once in this many events.
    pause_every: u64,
    is_partitioned: bool,
}

fn sources() -> impl Strategy<Value = Vec<Source>> {
    let source = (0_u64..400, proptest::option::of(2_000_u64..40_000));
    vec(source.prop_map(|(events, rate)| Source { events, rate }), 1..4)
}

fn layers() -> impl Strategy<Value = Vec<Layer>> {
    let demand = (1_usize..60).prop_flat_map(|max| (0..max, Just(max)));
    let layer = (1_usize..4, demand, vec(0_usize..4, 1..4), 20_u64..200, 50_u64..1_000, any::<bool>());
    let layer = layer.prop_map(|(workers, demand, copies, crash_every, pause_every, is_partitioned)| Layer {
        workers,
        demand,
        copies,
        crash_every,
        pause_every,
        is_partitioned,
    });
    vec(layer, 0..4)
}

fn copies(layer: &Layer, event: u64) -> Vec<u64> {
    let count = layer.copies[usize::try_from(event).unwrap() % layer.copies.len()];
    (0..count as u64).map(|copy| event * 3 + copy).collect()
}

fn dispatcher(is_partitioned: bool) -> Dispatcher<u64> {
    if is_partitioned { Dispatcher::partition(|event: &u64| *event) } else { Dispatcher::demand() }
}

/// Copies events, and crashes or pauses now and then.
struct Unreliable {
    layer: Layer,
    /// How many events the workers of the layer have handled.
    handled: Arc<AtomicU64>,
}

impl Processor for Unreliable {
    type Input = u64;
    type Event = u64;

    async fn handle(&mut self, event: &u64, output: &mut Output<u64>) -> Result<(), BoxError> {
        let handled = self.handled.fetch_add(1, Ordering::Relaxed) + 1;
        if handled.is_multiple_of(self.layer.pause_every) {
            tiebeam_world::sleep(Duration::from_millis(1)).await;
        }
        assert!(!handled.is_multiple_of(self.layer.crash_every), "crash on purpose");
        copies(&self.layer, *event).into_iter().for_each(|copy| output.emit(copy));
        Ok(())
    }
}

/// What a source has emitted.
#[derive(Default)]
struct Emissions {
    /// How many of its events the first processor has taken.
    taken: AtomicU64,
    /// For each event when it was emitted, and how many were taken before.
    events: Mutex<Vec<(Duration, u64)>>,
}

impl Emissions {
    fn add(&self, begun: Instant) {
        let taken = self.taken.load(Ordering::Relaxed);
        self.events.lock().unwrap().push((tiebeam_world::now().since(begun), taken));
    }

    /// Fails if the source has ever emitted more than the first processor had asked for, or more than its rate allows.
    fn check(&self, rate: Option<u64>) {
        for (emitted, (after, taken)) in (1_u64..).zip(self.events.lock().unwrap().iter()) {
            assert!(emitted <= taken + SOURCE_DEMAND as u64, "{emitted} events emitted, only {taken} taken");
            if let Some(rate) = rate {
                // The events of one demand go together, and so do those of 10 ms.
                let at_once = SOURCE_DEMAND as f64 + (rate as f64 / 100.0).max(1.0);
                let allowed = at_once + rate as f64 * after.as_secs_f64();
                assert!(emitted as f64 <= allowed + 1.0, "{emitted} events after {after:?} at {rate} a second");
            }
        }
    }
}

/// The most events that may wait for the workers of a stage, and that may wait there for demand.
#[derive(Clone, Copy, Debug)]
struct Limits {
    waiting: usize,
    buffered: usize,
}

impl Limits {
    /// Returns the limits of a stage whose `workers` subscribe to `upstream` others. Of each event it makes up to
    /// `copies_max`, for `partitions` if its events are partitioned.
    fn new(workers: usize, upstream: usize, demand_max: usize, copies_max: usize, partitions: Option<usize>) -> Self {
        // A worker that may emit handles all that was delivered to it at once.
        let at_once = demand_max * copies_max;
        let buffered = partitions.map_or(at_once, |partitions| partitions * (PARTITION_EVENTS_MAX + at_once));
        Self { waiting: workers * upstream * demand_max, buffered: workers * buffered }
    }
}

/// Checks the queues of a pipeline against their limits in a loop. Never returns.
async fn check_queues(pipeline: &RunningPipeline, limits: &BTreeMap<String, Limits>) {
    loop {
        for stage in pipeline.stages() {
            let Limits { waiting, buffered } = limits[&stage.name];
            assert!(stage.waiting <= waiting, "more than {waiting} events wait for {stage:#?}");
            assert!(stage.buffered <= buffered, "more than {buffered} events wait in {stage:#?}");
        }
        tokio::task::yield_now().await;
    }
}

/// The stages of a graph while it is built.
struct Graph<'a> {
    pipeline: Pipeline,
    layers: &'a [Layer],
    limits: BTreeMap<String, Limits>,
}

impl Graph<'_> {
    /// Returns how many workers the events before a layer are partitioned for, if they are.
    fn partitions(&self, layer: usize) -> Option<usize> {
        self.layers.get(layer).filter(|layer| layer.is_partitioned).map(|layer| layer.workers)
    }

    /// Adds the sources, and a processor in which their events meet.
    fn add_sources(&mut self, sources: &[Source], emissions: &Arc<[Emissions]>) -> StageRef<u64> {
        let begun = tiebeam_world::now();
        let of_merge = Arc::clone(emissions);
        let mut merge = Stage::processor("merge", move || {
            let emissions = Arc::clone(&of_merge);
            Apply(move |event| {
                emissions[usize::try_from(event / SOURCE_DISTANCE).unwrap()].taken.fetch_add(1, Ordering::Relaxed);
                vec![event]
            })
        });
        for (number, source) in sources.iter().enumerate() {
            let name = format!("source-{number}");
            let emissions = Arc::clone(emissions);
            let events = events_of(number, source).inspect(move |_| emissions[number].add(begun));
            let mut stage = source::iter(name.clone(), events);
            if let Some(rate) = source.rate {
                stage = stage.rate(rate, Duration::from_secs(1));
            }
            // A source emits only what it is asked for.
            self.limits.insert(name, Limits { waiting: 0, buffered: 0 });
            merge = merge.subscribe(&self.pipeline.add(stage), Subscription::demand(SOURCE_DEMAND));
        }
        let partitions = self.partitions(0);
        self.limits.insert("merge".to_owned(), Limits::new(1, sources.len(), SOURCE_DEMAND, 1, partitions));
        self.pipeline.add(merge.dispatcher(dispatcher(partitions.is_some())))
    }

    fn add_layer(&mut self, number: usize, from: &StageRef<u64>) -> StageRef<u64> {
        let layer = self.layers[number].clone();
        let partitions = self.partitions(number + 1);
        let name = format!("layer-{number}");
        let handled = Arc::new(AtomicU64::new(0));
        let upstream = number.checked_sub(1).map_or(1, |before| self.layers[before].workers);
        let workers = layer.workers;
        let (min, max) = layer.demand;
        let copies_max = layer.copies.iter().copied().max().unwrap_or(0);
        self.limits.insert(name.clone(), Limits::new(workers, upstream, max, copies_max, partitions));
        let stage = Stage::processor(name, move || Unreliable { layer: layer.clone(), handled: Arc::clone(&handled) });
        let stage = stage.workers(workers).dispatcher(dispatcher(partitions.is_some())).attempts_max(50);
        self.pipeline.add(stage.subscribe(from, Subscription::demand_between(min, max)))
    }
}

fn events_of(number: usize, source: &Source) -> std::ops::Range<u64> {
    let first = number as u64 * SOURCE_DISTANCE;
    first..first + source.events
}

async fn run(sources: &[Source], layers: &[Layer]) {
    let seen = Seen::new();
    let emissions: Arc<[Emissions]> = sources.iter().map(|_| Emissions::default()).collect();
    let pipeline = Pipeline::new("graph").intensity(10_000, Duration::from_secs(1));
    let mut graph = Graph { pipeline, layers, limits: BTreeMap::new() };
    let mut last = graph.add_sources(sources, &emissions);
    for number in 0..layers.len() {
        last = graph.add_layer(number, &last);
    }
    graph.pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&last, Subscription::demand(13)));
    let upstream = layers.last().map_or(1, |layer| layer.workers);
    graph.limits.insert("record".to_owned(), Limits::new(1, upstream, 13, 0, None));
    let pipeline = graph.pipeline.start(&system()).await.unwrap();
    tokio::select! {
        () = completed(&pipeline) => {}
        () = check_queues(&pipeline, &graph.limits) => {}
    }

    let mut expected: Vec<u64> =
        sources.iter().enumerate().flat_map(|(number, from)| events_of(number, from)).collect();
    let stages = pipeline.stages();
    for (number, layer) in layers.iter().enumerate() {
        let handled = expected.len() as u64;
        expected = expected.into_iter().flat_map(|event| copies(layer, event)).collect();
        let stage = stages.iter().find(|stage| stage.name == format!("layer-{number}")).unwrap();
        assert_eq!((stage.handled, stage.emitted), (handled, expected.len() as u64), "{stage:?}");
    }
    let mut found = seen.take();
    if sources.len() == 1 && layers.iter().all(|layer| layer.workers == 1) {
        assert_eq!(found, expected, "one worker after the other keeps the order");
    }
    found.sort_unstable();
    expected.sort_unstable();
    assert_eq!(found, expected);
    assert!(stages.iter().all(|stage| (stage.waiting, stage.buffered, stage.failed) == (0, 0, 0)));
    sources.iter().zip(emissions.iter()).for_each(|(source, emissions)| emissions.check(source.rate));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Fails if any graph loses an event, invents one, changes the order where one worker follows the other, exceeds a
    /// demand, a rate or the limit of a queue, or doesn't end.
    #[test]
    fn any_graph_matches_a_plain_computation(sources in sources(), layers in layers()) {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(run(&sources, &layers));
    }
}
