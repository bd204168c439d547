//! The state of an evaluation: its variables, and the steps and memory that it has taken.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::data::{Data, Tuple};
use super::error::Error;
use super::function::{Function, Native};
use super::limits::Limits;
use super::node::AncestorId;
use super::text;
use crate::limits::NESTING_MAX;
use crate::random::Random;
use crate::value::{Fields, ITEM_BYTES, Value};
use crate::work::{STEP_BYTES, Work};

/// Names a frame of variables.
pub(super) type FrameId = usize;

/// The size of a frame that counts towards the memory limit, in bytes.
const FRAME_BYTES: usize = 128;

/// Maximum number of levels of any result. `$states` wraps values that have all the levels that a payload may have.
const LEVELS_MAX: usize = 2 * NESTING_MAX;

/// The time and the random numbers of an evaluation.
#[derive(Debug)]
pub struct Environment<'e> {
    /// The result of `$millis()`, in milliseconds since 1970. `$now()` returns it as text.
    pub now_ms: i64,
    /// The source of `$random()` and `$uuid()`.
    pub random: &'e mut Random,
}

/// Which language an evaluation follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Standard,
    /// That of the states of a workflow. It has no `$eval`, and its errors never change, because journals are replayed.
    States,
}

#[derive(Debug, Default)]
struct Frame {
    parent: Option<FrameId>,
    bindings: BTreeMap<Arc<str>, Data>,
}

/// The state of one evaluation.
///
/// All frames are in one vector and are identified by their index. References would form cycles that are never freed,
/// because functions refer to their own frame.
#[derive(Debug)]
pub(super) struct Evaluator<'e> {
    pub(super) environment: Environment<'e>,
    pub(super) work: &'e mut Work,
    pub(super) limits: Limits,
    pub(super) dialect: Dialect,
    /// The labels of the expression's ancestors, followed by those of the texts that it has evaluated.
    pub(super) labels: Cow<'e, [Arc<str>]>,
    /// Finds a built-in function by its name, without `$`.
    find_native: fn(&str) -> Option<&'static Native>,
    frames: Vec<Frame>,
    /// Functions may refer to the frames before this index, so they aren't removed.
    pinned: usize,
    /// The functions within arrays and objects, by the address of the text that stands for each. The map holds that
    /// text, so that no other one gets its address.
    stored: BTreeMap<usize, (Arc<str>, Arc<Function>)>,
    depth: usize,
    /// The blocks, conditions and calls within each other that end the bodies of running functions.
    tail_depth: usize,
    steps: u64,
    bytes: usize,
}

impl<'e> Evaluator<'e> {
    pub(super) fn new(
        environment: Environment<'e>,
        labels: &'e [Arc<str>],
        find_native: fn(&str) -> Option<&'static Native>,
        variables: &Fields,
        work: &'e mut Work,
        dialect: Dialect,
        limits: Limits,
    ) -> Self {
        let bindings = variables.iter().map(|(name, value)| (Arc::clone(name), Data::Json(value.clone()))).collect();
        let frames = vec![Frame { parent: None, bindings }];
        let stored = BTreeMap::new();

        Self {
            environment,
            work,
            limits,
            dialect,
            labels: labels.into(),
            find_native,
            frames,
            stored,
            pinned: 1,
            depth: 0,
            tail_depth: 0,
            steps: 0,
            bytes: 0,
        }
    }

    /// Counts `steps` of work.
    pub(super) fn count_steps(&mut self, steps: usize) -> Result<(), Error> {
        self.steps = self.steps.saturating_add(steps as u64);
        if self.steps > self.limits.steps_max {
            let message =
                format!("Evaluation took more than {} steps: check for an infinite loop", self.limits.steps_max);
            return Err(Error::new("U1001", message));
        }
        self.count_work(steps * STEP_BYTES)
    }

    /// Counts `bytes` that are about to be copied, compared or searched.
    pub(super) fn count_work(&mut self, bytes: usize) -> Result<(), Error> {
        self.work.add(bytes).map_err(Error::too_much_work)
    }

    /// Checks the depth of a result. Every result passes here.
    ///
    /// Its size is not limited, because shared parts take no memory. So whatever visits all parts of a value must count
    /// that work before, or end at a limit.
    pub(super) fn check(&mut self, result: Data) -> Result<Data, Error> {
        self.count_work(result.clone_bytes())?;
        if result.levels() > LEVELS_MAX {
            return Err(Error::new("U1001", format!("Result has more than {LEVELS_MAX} levels")));
        }
        Ok(self.restore(result))
    }

    /// Prepares a value for an array or an object, which hold only JSON. A function becomes an empty text, as JSONata
    /// prints it, and [`Evaluator::restore`] recognises that very text.
    pub(super) fn store(&mut self, data: Data) -> Result<Data, Error> {
        let Data::Function(function) = data else { return Ok(data) };
        self.count_bytes(size_of::<Function>())?;
        let text = Arc::<str>::from(String::new());
        self.stored.insert(text.as_ptr().addr(), (Arc::clone(&text), function));
        Ok(Data::Json(text.into()))
    }

    /// Returns the function that `data` stands for, or else `data` itself.
    pub(super) fn restore(&self, data: Data) -> Data {
        let stored =
            data.as_text().filter(|text| text.is_empty()).and_then(|text| self.stored.get(&text.as_ptr().addr()));
        stored.map_or(data, |(_, function)| Data::Function(Arc::clone(function)))
    }

    /// Returns whether a value counts as true, or `None` if it is undefined.
    pub(super) fn truth(&mut self, data: &Data) -> Result<Option<bool>, Error> {
        let mut visits = 0;
        let truth = data.truth(&mut visits, self.work.bytes_left() / ITEM_BYTES);
        self.count_work(visits * ITEM_BYTES)?;
        Ok(truth)
    }

    pub(super) fn is_true(&mut self, data: &Data) -> Result<bool, Error> {
        Ok(self.truth(data)? == Some(true))
    }

    /// Returns the items of an array, or the value itself as the only item.
    pub(super) fn values(&mut self, data: Data) -> Result<Vec<Value>, Error> {
        self.count_work(data.items_bytes())?;
        data.into_values()
    }

    /// Returns a clone of a value.
    pub(super) fn copy(&mut self, data: &Data) -> Result<Data, Error> {
        self.count_work(data.clone_bytes())?;
        Ok(data.clone())
    }

    /// Runs `body` with the variables of `tuple`.
    pub(super) fn tuple_scope<T>(
        &mut self,
        parent: FrameId,
        tuple: &Tuple,
        body: impl FnOnce(&mut Self, FrameId) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.count_work(tuple.clone_bytes())?;
        self.scope(parent, tuple.bindings.clone(), body)
    }

    /// Fails if a list that is being collected has more items than any result may have.
    pub(super) fn check_length(&self, items: usize) -> Result<(), Error> {
        if items > self.limits.memory_bytes_max / ITEM_BYTES { Err(self.too_large()) } else { Ok(()) }
    }

    pub(super) fn too_large(&self) -> Error {
        Error::new("U1001", format!("Result takes more than {} bytes of memory", self.limits.memory_bytes_max))
    }

    fn out_of_memory(&self) -> Error {
        Error::new("U1001", format!("Evaluation took more than {} bytes of memory", self.limits.memory_bytes_max))
    }

    /// Converts a value to text: a string as it is, any other value as JSON. Returns `None` for an undefined value.
    pub(super) fn text(&self, data: Data, pretty: bool) -> Result<Option<Arc<str>>, Error> {
        if matches!(data, Data::Function(_)) {
            return Ok(Some("".into()));
        }
        let text = |value| text::string(value, pretty, self.bytes_left()).ok_or_else(|| self.out_of_memory());
        data.into_json()?.map(text).transpose()
    }

    /// Returns how many more bytes of memory the evaluation may take.
    pub(super) const fn bytes_left(&self) -> usize {
        self.limits.memory_bytes_max.saturating_sub(self.bytes)
    }

    /// Counts `bytes` of memory before they are used.
    pub(super) fn count_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > self.limits.memory_bytes_max {
            return Err(self.out_of_memory());
        }
        self.count_work(bytes)
    }

    /// Makes an array or an object, and checks its size and depth.
    pub(super) fn build(&mut self, value: impl Into<Value>) -> Result<Value, Error> {
        let value = value.into();
        let items = value.as_array().map_or_else(|| value.as_object().map_or(0, Fields::len), <[Value]>::len);
        self.count_bytes((items + 1) * size_of::<Value>())?;
        if value.levels() > NESTING_MAX {
            return Err(Error::new("U1001", format!("Result has more than {NESTING_MAX} levels")));
        }
        Ok(value)
    }

    pub(super) fn lookup(&self, name: &str, frame: FrameId) -> Data {
        let mut next = Some(frame);
        while let Some(id) = next {
            if let Some(found) = self.frames[id].bindings.get(name) {
                return found.clone();
            }
            next = self.frames[id].parent;
        }
        (self.find_native)(name).map_or(Data::Undefined, |native| Data::Function(Arc::new(Function::Native(native))))
    }

    pub(super) fn bind(&mut self, name: Arc<str>, value: Data, frame: FrameId) {
        self.frames[frame].bindings.insert(name, value);
    }

    /// Runs `body` with a new frame, which is removed afterwards unless a function refers to it.
    pub(super) fn scope<T>(
        &mut self,
        parent: FrameId,
        bindings: BTreeMap<Arc<str>, Data>,
        body: impl FnOnce(&mut Self, FrameId) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let frame = self.frames.len();
        self.frames.push(Frame { parent: Some(parent), bindings });
        let result = body(self, frame);
        if self.pinned <= frame {
            self.frames.truncate(frame);
        } else {
            self.count_bytes(FRAME_BYTES)?;
        }
        result
    }

    /// Keeps a frame, because a function refers to it.
    pub(super) fn pin(&mut self, frame: FrameId) -> FrameId {
        self.pinned = self.pinned.max(frame + 1);
        frame
    }

    pub(super) fn label(&self, ancestor: AncestorId) -> Arc<str> {
        Arc::clone(&self.labels[ancestor])
    }

    /// Counts one more level of recursion. The caller must call [`Evaluator::ascend`] afterwards.
    pub(super) fn descend(&mut self, at: usize) -> Result<(), Error> {
        if self.depth == self.limits.depth_max {
            return Err(too_deep(self.depth).at(at));
        }
        self.depth += 1;
        Ok(())
    }

    /// Fails unless there is room for `levels` more levels.
    pub(super) fn check_depth(&self, levels: usize) -> Result<(), Error> {
        let depth_max = self.limits.depth_max.saturating_sub(levels);
        if self.depth + self.tail_depth > depth_max { Err(too_deep(depth_max)) } else { Ok(()) }
    }

    /// Counts one more level of a function's body. The caller must call [`Evaluator::ascend_tail`] afterwards.
    pub(super) fn descend_tail(&mut self, at: usize) -> Result<(), Error> {
        if self.tail_depth == self.limits.depth_max.saturating_mul(2) {
            return Err(too_deep(self.tail_depth).at(at));
        }
        self.tail_depth += 1;
        self.count_work(STEP_BYTES)
    }

    pub(super) const fn ascend_tail(&mut self) {
        self.tail_depth -= 1;
    }

    pub(super) const fn ascend(&mut self) {
        self.depth -= 1;
    }
}

fn too_deep(depth_max: usize) -> Error {
    Error::new("U1001", format!("More than {depth_max} parts within each other: check for endless recursion"))
}
