//! The functions of a flow, and their states.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_pipeline::flow::{Window, WindowResult, Windows};
use tiebeam_topics::batch::Record;
use tiebeam_topics::consumer::ProcessError;

use crate::pipelines::state_format::{self, StateFormat};

pub(super) type BoxOperator<T> = Box<dyn Operator<T>>;

/// Creates the functions of a partition, without state.
pub(super) type CreateOperator<T> = Arc<dyn Fn() -> BoxOperator<T> + Send + Sync>;

/// What a flow acts on.
pub(super) enum Input {
    Record(Record),
    /// The partition had no record for the flow's idle time.
    Idle,
    /// Closes the windows that time can close, to find out whether one of them makes a function panic.
    CloseWindows,
}

/// The events that came after their windows had closed.
#[derive(Default)]
pub(super) struct Late {
    pub(super) count: u64,
    /// Those that go to a topic, with its name.
    pub(super) records: Vec<(Arc<str>, Record)>,
}

/// Converts records to events, through the function of this operator and those before it.
pub(super) trait Operator<T>: Send {
    fn apply(&mut self, input: Input, late: &mut Late, emit: &mut dyn FnMut(T));

    /// Appends the state of each function that has one, in their order.
    fn save(&self, format: StateFormat, states: &mut Vec<Vec<u8>>) -> Result<(), ProcessError>;

    /// Restores the states that [`save`](Self::save) appended.
    fn load(&mut self, states: &mut dyn Iterator<Item = Vec<u8>>) -> Result<(), ProcessError>;
}

/// A function of a flow has panicked, and may have left a state half changed.
#[derive(Debug, thiserror::Error)]
#[error("function of the flow panicked: {0}")]
pub(super) struct Panicked(String);

/// Calls [`Operator::apply`], and catches a panic.
pub(super) fn try_apply(
    operator: &mut dyn Operator<Record>,
    input: Input,
    emit: &mut dyn FnMut(Record),
) -> Result<Late, Panicked> {
    let mut late = Late::default();
    let applied = catch_unwind(AssertUnwindSafe(|| operator.apply(input, &mut late, emit)));
    applied.map_err(|panic| Panicked(tiebeam_world::panic_message(&*panic)))?;
    Ok(late)
}

/// Emits the records themselves. It is the first operator of each flow.
pub(super) struct Source;

impl Operator<Record> for Source {
    fn apply(&mut self, input: Input, _: &mut Late, emit: &mut dyn FnMut(Record)) {
        if let Input::Record(record) = input {
            emit(record);
        }
    }

    fn save(&self, _: StateFormat, _: &mut Vec<Vec<u8>>) -> Result<(), ProcessError> {
        Ok(())
    }

    fn load(&mut self, _: &mut dyn Iterator<Item = Vec<u8>>) -> Result<(), ProcessError> {
        Ok(())
    }
}

/// Applies a function without state.
pub(super) struct Convert<S, F> {
    pub(super) before: BoxOperator<S>,
    pub(super) f: Arc<F>,
}

impl<S, T, F> Operator<T> for Convert<S, F>
where
    F: Fn(S, &mut dyn FnMut(T)) + Send + Sync,
{
    fn apply(&mut self, input: Input, late: &mut Late, emit: &mut dyn FnMut(T)) {
        self.before.apply(input, late, &mut |event| (self.f)(event, emit));
    }

    fn save(&self, format: StateFormat, states: &mut Vec<Vec<u8>>) -> Result<(), ProcessError> {
        self.before.save(format, states)
    }

    fn load(&mut self, states: &mut dyn Iterator<Item = Vec<u8>>) -> Result<(), ProcessError> {
        self.before.load(states)
    }
}

/// Keeps a value for each key.
pub(super) struct ByKey<T, K, S, KeyOf, Init, F> {
    before: BoxOperator<T>,
    key_of: KeyOf,
    init: Init,
    f: F,
    values: BTreeMap<K, S>,
}

impl<T, K, S, KeyOf, Init, F> ByKey<T, K, S, KeyOf, Init, F> {
    pub(super) const fn new(before: BoxOperator<T>, key_of: KeyOf, init: Init, f: F) -> Self {
        Self { before, key_of, init, f, values: BTreeMap::new() }
    }
}

impl<T, K, S, KeyOf, Init, F> Operator<(K, S)> for ByKey<T, K, S, KeyOf, Init, F>
where
    K: Ord + Clone + Serialize + DeserializeOwned + Send,
    S: Clone + Serialize + DeserializeOwned + Send,
    KeyOf: Fn(&T) -> K + Send,
    Init: Fn() -> S + Send,
    F: Fn(&mut S, T) + Send,
{
    fn apply(&mut self, input: Input, late: &mut Late, emit: &mut dyn FnMut((K, S))) {
        let Self { before, key_of, init, f, values } = self;
        before.apply(input, late, &mut |event| {
            let key = key_of(&event);
            let value = values.entry(key.clone()).or_insert_with(&*init);
            f(value, event);
            emit((key, value.clone()));
        });
    }

    fn save(&self, format: StateFormat, states: &mut Vec<Vec<u8>>) -> Result<(), ProcessError> {
        self.before.save(format, states)?;
        states.push(format.encode(&self.values)?);
        Ok(())
    }

    fn load(&mut self, states: &mut dyn Iterator<Item = Vec<u8>>) -> Result<(), ProcessError> {
        self.before.load(states)?;
        self.values = decode(states)?;
        Ok(())
    }
}

/// Keeps a value for each key and window until the window is complete.
pub(super) struct Windowed<T, K, S, TimeAndKey, Init, F> {
    pub(super) before: BoxOperator<T>,
    pub(super) window: Window,
    pub(super) windows: Windows<T, K, S, TimeAndKey, Init, F>,
    pub(super) late_topic: Option<LateTopic<T>>,
}

/// Where late events go.
#[derive(Clone)]
pub(super) struct LateTopic<T> {
    pub(super) name: Arc<str>,
    pub(super) record: Arc<dyn Fn(T) -> Record + Send + Sync>,
}

impl<T, K, S, TimeAndKey, Init, F> Operator<WindowResult<K, S>> for Windowed<T, K, S, TimeAndKey, Init, F>
where
    T: Clone + Serialize + DeserializeOwned + Send,
    K: Hash + Ord + Clone + Serialize + DeserializeOwned + Send,
    S: Serialize + DeserializeOwned + Send,
    TimeAndKey: Fn(&T) -> (u64, K) + Send,
    Init: Fn() -> S + Send,
    F: Fn(&mut S, T) + Send,
{
    fn apply(&mut self, input: Input, late: &mut Late, mut emit: &mut dyn FnMut(WindowResult<K, S>)) {
        let Self { before, window, windows, late_topic } = self;
        let closes = match input {
            Input::Record(_) => false,
            Input::Idle => window.idle_time().is_some(),
            Input::CloseWindows => !window.is_counted() || window.idle_time().is_some(),
        };

        let late_before = windows.late();
        let mut records = Vec::new();
        before.apply(input, late, &mut |event| match late_topic {
            Some(LateTopic { name, record }) => {
                if let Err(event) = windows.try_add(event, &mut emit) {
                    records.push((Arc::clone(name), record(event)));
                }
            }
            None => windows.add(event, &mut emit),
        });
        late.count += windows.late() - late_before;
        late.records.append(&mut records);

        if closes {
            windows.finish(&mut emit);
        }
    }

    fn save(&self, format: StateFormat, states: &mut Vec<Vec<u8>>) -> Result<(), ProcessError> {
        self.before.save(format, states)?;
        states.push(format.encode(self.windows.open())?);
        Ok(())
    }

    fn load(&mut self, states: &mut dyn Iterator<Item = Vec<u8>>) -> Result<(), ProcessError> {
        self.before.load(states)?;
        self.windows.restore(decode(states)?);
        Ok(())
    }
}

fn decode<S: DeserializeOwned>(states: &mut dyn Iterator<Item = Vec<u8>>) -> Result<S, ProcessError> {
    let state = states.next().ok_or("flow had fewer functions with a state; hint: give the changed flow a new name")?;
    state_format::decode(&state)
}
