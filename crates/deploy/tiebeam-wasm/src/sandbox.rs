//! One instance of a module: its memory, its limits, and the calls into it and out of it.
//!
//! A call runs on a stack of its own, so that it can yield. A request of the module suspends that stack, and the caller
//! serves it on the ordinary one.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

use futures::future::BoxFuture;
use tiebeam_api::deployment::{Memory, ModuleSpec, TimeSpan};
use tiebeam_world::lock;
use wasmtime::{
    AsContextMut as _, Caller, InstancePre, Linker, ResourceLimiter, Store, Trap, TypedFunc, UpdateDeadline, bail,
    format_err,
};

use crate::abi::{Answer, ENTRY, Event, IMPORTS, Request, Returned};
use crate::engine::{Engine, SANDBOXES};
use crate::error::SandboxError;
use crate::idle_sandboxes::IdleSandboxes;

/// The largest head of a request.
const HEAD_BYTES_MAX: usize = 128 * 1024;
/// The length to which text from a module is cut, such as the reason for a crash or what it logs at once.
const REASON_BYTES_MAX: usize = 4096;

/// What a sandbox counts beside its memory and tables. It bounds the number of actors that have hardly any.
const OVERHEAD_BYTES: u64 = 64 * 1024;

/// The ticks before a handler first yields. The first one may come at once, and a short handler should not yield.
const SLICE_TICKS: u64 = 2;

/// Serves the requests of a module during a call. An error ends the call, with that reason.
pub(crate) trait Serve: Send {
    fn serve(&mut self, request: Request, body: Vec<u8>) -> BoxFuture<'_, Result<Answer, SandboxError>>;
}

/// The limits of the sandboxes of one release, and the memory that they have together.
#[derive(Debug)]
pub(crate) struct Limits {
    memory: Memory,
    total_memory: Memory,
    pub(crate) timeout: TimeSpan,
    pub(crate) used_bytes: AtomicU64,
    /// They are freed before a running one lacks memory. The release owns them.
    idle: Weak<IdleSandboxes>,
}

pub(crate) struct Sandbox {
    store: Store<State>,
    entry: TypedFunc<(u32, u32, u64, u32), u32>,
    exchange: Arc<Mutex<Exchange>>,
}

/// What the imports of a module work with.
pub(crate) struct State {
    engine: &'static Engine,
    /// `None` while the module is instantiated.
    memory: Option<wasmtime::Memory>,
    input: Vec<u8>,
    output: Vec<u8>,
    timeout: TimeSpan,
    ticks: u64,
    exchange: Arc<Mutex<Exchange>>,
    limits: Arc<Limits>,
    /// The limits of the next release, during an export.
    next_limits: Option<Arc<Limits>>,
    /// Its part of `limits.used_bytes`.
    bytes: u64,
    /// Whether it has asked for more than one sandbox may have.
    has_exceeded_memory: bool,
}

/// A request on its way out of the module, or its answer on the way back.
#[derive(Default)]
struct Exchange {
    request: Option<Box<(Request, Vec<u8>)>>,
    answer: Option<Answer>,
    /// Whether the thread was free for others until the answer came.
    has_waited: bool,
}

impl Limits {
    pub(crate) fn of(spec: &ModuleSpec, idle: &Arc<IdleSandboxes>) -> Self {
        Self {
            memory: spec.memory,
            total_memory: spec.total_memory,
            timeout: spec.timeout,
            used_bytes: AtomicU64::new(0),
            idle: Arc::downgrade(idle),
        }
    }
}

impl Sandbox {
    /// Instantiates a module, unless fewer than `spare` further sandboxes would fit into the process.
    pub(crate) async fn new(
        (engine, code): (&'static Engine, &InstancePre<State>),
        limits: &Arc<Limits>,
        spare: usize,
    ) -> Result<Self, SandboxError> {
        let exchange = Arc::default();
        let timeout = limits.timeout;
        let others = SANDBOXES.fetch_add(1, Ordering::Relaxed);
        let mut state = State {
            engine,
            memory: None,
            input: Vec::new(),
            output: Vec::new(),
            timeout,
            ticks: 0,
            exchange: Arc::clone(&exchange),
            limits: Arc::clone(limits),
            next_limits: None,
            bytes: 0,
            has_exceeded_memory: false,
        };

        if others + spare >= engine.sandboxes_max {
            return Err(SandboxError::TooManyActors { running: others });
        }
        state.take(OVERHEAD_BYTES).map_err(trap)?;

        let mut store = Store::new(&engine.wasmtime, state);
        store.limiter(|state| state);
        store.epoch_deadline_callback(|mut store| store.data_mut().tick());
        begin(&mut store, timeout, SLICE_TICKS);

        let instance = code.instantiate_async(&mut store).await.map_err(trap)?;
        store.data_mut().memory = Some(instance.get_memory(&mut store, "memory").ok_or(SandboxError::NoMemory)?);
        let entry = instance
            .get_typed_func(&mut store, ENTRY)
            .map_err(|error| SandboxError::InvalidEntry { reason: format!("{error:#}") })?;
        Ok(Self { store, entry, exchange })
    }

    /// Calls the module. After an error, or if the future is dropped, its memory must not be relied on.
    pub(crate) fn call<'a>(
        &'a mut self,
        event: Event,
        input: Vec<u8>,
        server: &'a mut impl Serve,
    ) -> impl Future<Output = Result<Returned, SandboxError>> + Send + 'a {
        let timeout = self.store.data().limits.timeout;
        self.call_within(timeout, event, input, server)
    }

    /// Asks for the state in `version`. That takes memory and time, so the higher limits of the next release count.
    pub(crate) async fn export(
        &mut self,
        version: u32,
        next: &Arc<Limits>,
        server: &mut impl Serve,
    ) -> Result<Returned, SandboxError> {
        let state = self.store.data_mut();
        state.next_limits = Some(Arc::clone(next));
        let timeout = state.limits.timeout.max(next.timeout);
        let returned = self.call_within(timeout, Event::Export(version), Vec::new(), server).await;
        self.store.data_mut().next_limits = None;
        returned
    }

    pub(crate) async fn call_within(
        &mut self,
        timeout: TimeSpan,
        event: Event,
        input: Vec<u8>,
        server: &mut impl Serve,
    ) -> Result<Returned, SandboxError> {
        // An actor pauses while it migrates, so that yields later.
        let slice_ticks = if matches!(event, Event::Export(_) | Event::Import(_)) { 10 } else { SLICE_TICKS };
        let (event, number, id) = event.parameters();
        let length = u32::try_from(input.len()).map_err(|_| SandboxError::InputTooLarge)?;

        let state = self.store.data_mut();
        state.input = input;
        state.output = Vec::new();
        begin(&mut self.store, timeout, slice_ticks);

        let status = {
            let mut call = pin!(self.entry.call_async(&mut self.store, (event, number, id, length)));
            loop {
                let next = poll_fn(|cx| match call.as_mut().poll(cx) {
                    Poll::Ready(status) => Poll::Ready(Ok(status)),
                    Poll::Pending => {
                        lock(&self.exchange).request.take().map_or(Poll::Pending, |request| Poll::Ready(Err(request)))
                    }
                });
                match next.await {
                    Ok(status) => break status.map_err(trap)?,
                    Err(request) => {
                        let (head, body) = *request;
                        let mut served = server.serve(head, body);
                        let mut polls = 0_u64;
                        let answer = poll_fn(|cx| {
                            polls += 1;
                            served.as_mut().poll(cx)
                        });
                        let answer = Some(answer.await?);
                        *lock(&self.exchange) = Exchange { request: None, answer, has_waited: polls > 1 };
                    }
                }
            }
        };

        self.store.data_mut().input = Vec::new();
        match (status, self.take_output()) {
            (0, output) => Ok(Returned::Done(output)),
            (1, output) => Ok(Returned::Refused(text(&output))),
            (2, _) => Ok(Returned::Deferred),
            _ => Err(SandboxError::UnknownStatus(status)),
        }
    }

    /// Returns whether it has at most a quarter of the memory that it may have, and so do all sandboxes of its release.
    /// Memory never shrinks, so a module that leaks is replaced long before a call fails for that.
    pub(crate) fn is_far_from_its_limits(&self) -> bool {
        let State { limits, bytes, .. } = self.store.data();
        *bytes <= limits.memory.bytes / 4 && limits.used_bytes.load(Ordering::Relaxed) <= limits.total_memory.bytes / 4
    }

    pub(crate) fn has_exceeded_memory(&self) -> bool {
        self.store.data().has_exceeded_memory
    }

    /// Returns what the module has written last.
    pub(crate) fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.store.data_mut().output)
    }
}

/// Starts the time of a call.
fn begin(store: &mut Store<State>, timeout: TimeSpan, slice_ticks: u64) {
    store.set_epoch_deadline(slice_ticks);
    let state = store.data_mut();
    state.timeout = timeout;
    state.ticks = 0;
    state.engine.keep_ticking();
}

/// Returns text of a module, cut to the size of a reason.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(REASON_BYTES_MAX)]).into_owned()
}

fn trap(error: wasmtime::Error) -> SandboxError {
    // Rust keeps a stack at the start of the memory, so that an overflow leaves it.
    let is_outside = error.downcast_ref::<Trap>() == Some(&Trap::MemoryOutOfBounds);
    let hint = if is_outside { ", such as by an overflow of its stack" } else { "" };
    SandboxError::Trap { reason: format!("{}{hint}", error.root_cause()) }
}

impl State {
    /// Counts ticks and not the time since the start, since a handler also waits for its turn and for answers.
    fn tick(&mut self) -> wasmtime::Result<UpdateDeadline> {
        self.ticks += 1;
        if self.ticks >= self.timeout.ms {
            bail!("a handler has computed for longer than {}; see module.timeout", self.timeout);
        }
        let engine = self.engine;
        // Unlike a plain wake-up, this lets the runtime poll its sockets and timers first.
        let pause = async move {
            tokio::task::yield_now().await;
            engine.keep_ticking();
        };
        Ok(UpdateDeadline::YieldCustom(1, Box::pin(pause)))
    }

    fn take(&mut self, bytes: u64) -> wasmtime::Result<bool> {
        let own = &*self.limits;
        let next = self.next_limits.as_ref().unwrap_or(&self.limits);
        let memory = own.memory.max(next.memory);
        let total_memory = own.total_memory.max(next.total_memory);

        if self.bytes + bytes > memory.bytes + OVERHEAD_BYTES {
            self.has_exceeded_memory = true;
            bail!("an actor needs more memory than {memory}; see module.memory");
        }

        let add =
            |used: u64| Some(used + bytes).filter(|used| *used <= total_memory.bytes.saturating_add(OVERHEAD_BYTES));
        while own.used_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            if !own.idle.upgrade().is_some_and(|idle| idle.clear()) {
                bail!("the actors of its instance need more memory than {total_memory}; see module.total_memory");
            }
        }
        self.bytes += bytes;
        Ok(true)
    }

    fn bytes<'a>(
        caller: &'a mut Caller<'_, Self>,
        at: u32,
        length: usize,
    ) -> wasmtime::Result<(&'a mut [u8], &'a mut Self)> {
        let memory = caller.data().memory.ok_or_else(|| format_err!("its start function calls the node"))?;
        let (memory, state) = memory.data_and_store_mut(caller);
        let bytes = memory.get_mut(at as usize..).and_then(|rest| rest.get_mut(..length));
        Ok((bytes.ok_or_else(|| format_err!("it has passed an address outside its memory"))?, state))
    }
}

/// An error traps. A refusal would make Rust abort without a reason.
impl ResourceLimiter for State {
    fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        if maximum.is_some_and(|maximum| desired > maximum && maximum < u32::MAX as usize) {
            return Ok(false);
        }
        self.take((desired - current).min(1 << 40) as u64)
    }

    fn table_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        self.take((desired - current).min(1 << 40) as u64 * 8)
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.limits.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        SANDBOXES.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the functions that a module may import.
pub(crate) fn linker(engine: &Engine) -> wasmtime::Result<Linker<State>> {
    let mut linker = Linker::new(&engine.wasmtime);
    linker.func_wrap(IMPORTS, "read", |mut caller: Caller<'_, State>, at: u32| {
        let input = std::mem::take(&mut caller.data_mut().input);
        State::bytes(&mut caller, at, input.len()).map(|(bytes, _)| bytes.copy_from_slice(&input))
    })?;
    linker.func_wrap(IMPORTS, "write", |mut caller: Caller<'_, State>, at: u32, length: u32| {
        State::bytes(&mut caller, at, length as usize).map(|(bytes, state)| state.output = bytes.to_vec())
    })?;
    linker.func_wrap_async(IMPORTS, "request", |caller, parts| Box::new(request(caller, parts)))?;
    Ok(linker)
}

/// Returns the length of the answer, or for an error its complement.
async fn request(mut caller: Caller<'_, State>, parts: (u32, u32, u32, u32)) -> wasmtime::Result<i32> {
    let (head_address, head_length, body_address, body_length) = parts;
    let (head, _) = State::bytes(&mut caller, head_address, (head_length as usize).min(HEAD_BYTES_MAX))?;
    let head = serde_json::from_slice(head).map_err(|error| format_err!("its request can't be read: {error}"))?;
    let (body, state) = State::bytes(&mut caller, body_address, body_length as usize)?;
    lock(&state.exchange).request = Some(Box::new((head, body.to_vec())));

    // This needs no waker: the caller polls again when it has put the answer.
    let answer = poll_fn(|_| lock(&state.exchange).answer.take().map_or(Poll::Pending, Poll::Ready)).await;
    state.engine.keep_ticking();

    let is_error = answer.is_err();
    let has_waited = lock(&state.exchange).has_waited;
    state.input = answer.unwrap_or_else(|error| error.to_string().into_bytes());
    let length = i32::try_from(state.input.len())?;
    if has_waited {
        // The ticks of a wait don't count.
        caller.as_context_mut().set_epoch_deadline(1);
    }
    Ok(if is_error { !length } else { length })
}
