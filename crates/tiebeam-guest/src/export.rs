//! The function that a module exports, through which its node gives it all events.

use std::cell::{Cell, UnsafeCell};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_durable_code::actor::HttpMethod;
use tiebeam_durable_code::job::{Job, OBSERVER, Progress};
use tiebeam_wire::codec;

use crate::actor::run;
use crate::durable::{Durable, DurableCode};
use crate::event::{self, Event, EventError};
use crate::node::{Request, parse};
use crate::state::IS_MIGRATING;
use crate::table::Handled;
use crate::{Actor, Ctx, ExitReason, MessageTable, State, sys};

/// The version byte of the values in the codec.
const CODEC_VERSION: u8 = 1;

type Started = Result<Box<dyn Running>, EventError>;

/// One actor of a module, whatever its type.
#[derive(Clone, Copy, Debug)]
pub struct Code(Kind);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain(PlainCode),
    Durable(DurableCode),
}

#[derive(Clone, Copy, Debug, Serialize)]
struct PlainCode {
    name: &'static str,
    version: u32,
    #[serde(skip)]
    start: fn(&[u8]) -> Started,
    #[serde(skip)]
    check_args: fn(&[u8]) -> Result<(), EventError>,
    #[serde(skip)]
    import: fn(u32, State) -> Started,
}

/// An actor that [`export!`](crate::export) takes. The compiler infers `Sort`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an actor that a module can export",
    note = "it needs `#[tiebeam::actor]` or `#[tiebeam::durable]`, and `Serialize` and `Deserialize`; so do the arguments of `init`"
)]
pub trait Exported<Sort> {
    /// The entry by which the module describes and runs this actor.
    const CODE: Code;
}

/// Marks plain actors.
#[derive(Debug)]
pub enum Plain {}

/// Marks durable actors.
#[derive(Debug)]
pub enum Stored {}

impl<A: Actor<Args: DeserializeOwned> + Serialize + DeserializeOwned> Exported<Plain> for A {
    const CODE: Code = Code(Kind::Plain(PlainCode {
        name: A::NAME,
        version: A::VERSION,
        start: start::<A>,
        check_args: |json| args::<A>(json).map(drop),
        import: import::<A>,
    }));
}

impl<A: Durable> Exported<Stored> for A {
    const CODE: Code = Code(Kind::Durable(DurableCode::of::<A>()));
}

/// The actor that this memory belongs to.
pub(crate) trait Running {
    fn handle(&mut self, event: Event, input: &[u8]) -> Handled;
}

impl<A: Actor + Serialize> Running for (A, MessageTable<A>) {
    fn handle(&mut self, Event { kind, number, call }: Event, input: &[u8]) -> Handled {
        let (actor, table) = self;
        match kind {
            event::MESSAGE => return table.handle(actor, number, input, call),
            event::JSON_MESSAGE => return table.handle_json(actor, input, call),
            event::INFO => run(actor.info(parse(input), &mut Ctx::new())),
            event::TERMINATE => run(actor.terminate(&parse(input), &mut Ctx::new())),
            event::EXPORT => return export(actor, number).map(Some),
            _ => return Err(EventError::UnknownEvent { kind }),
        }
        Ok(Some(Vec::new()))
    }
}

fn args<A: Actor<Args: DeserializeOwned>>(json: &[u8]) -> Result<A::Args, EventError> {
    serde_json::from_slice(json).map_err(|error| EventError::Arguments { name: A::NAME, cause: Box::new(error) })
}

fn start<A: Actor<Args: DeserializeOwned> + Serialize>(json: &[u8]) -> Started {
    let failed = |reason: ExitReason| EventError::Start { reason };
    let args = args::<A>(json).map_err(|error| failed(ExitReason::Other(error.to_string())))?;
    let actor = run(A::init(args, &mut Ctx::new())).map_err(failed)?;
    Ok(Box::new((actor, A::table())))
}

/// Returns the version of the state, and then the state.
fn export<A: Actor + Serialize>(actor: &A, for_version: u32) -> Result<Vec<u8>, EventError> {
    let downgraded = if for_version < A::VERSION { actor.downgrade(for_version) } else { None };
    let (version, state) = match downgraded {
        Some(state) => (for_version, state),
        None => (A::VERSION, State::of(actor)),
    };

    let state = state.map_err(|cause| EventError::Export { cause })?;
    Ok([&version.to_le_bytes(), &*state.0].concat())
}

fn import<A: Actor + Serialize + DeserializeOwned>(version: u32, state: State) -> Started {
    let (actor, hint) = match version.cmp(&A::VERSION) {
        std::cmp::Ordering::Less => (A::migrate(version, state), "see `migrate`"),
        std::cmp::Ordering::Equal => {
            (state.read(), "give a new or removed field #[serde(default)], or raise the version and write `migrate`")
        }
        std::cmp::Ordering::Greater => (state.read(), "write `downgrade` in the newer code"),
    };

    let actor = actor.map_err(|cause| EventError::Import { version, own_version: A::VERSION, cause, hint })?;
    Ok(Box::new((actor, A::table())))
}

/// Handles an event, and returns its status.
///
/// # Safety
/// It must not be called while an earlier call on this thread still runs.
#[expect(unsafe_code, reason = "a `RefCell` would stay borrowed after an export has trapped, and the actor must go on")]
pub unsafe fn enter(actors: &[Code], event: (u32, u32, u64), length: u32) -> u32 {
    thread_local! {
        static RUNNING: UnsafeCell<Option<Box<dyn Running>>> = const { UnsafeCell::new(None) };
    }

    let (kind, number, call) = event;
    let event = Event { kind, number, call };
    // SAFETY: only this function has the cell, and by its contract it doesn't run twice at once.
    let handled = RUNNING.with(|running| handle(actors, unsafe { &mut *running.get() }, event, &sys::read(length)));

    let (status, output) = match handled {
        Ok(Some(output)) => (0, output),
        Err(error) => (1, error.to_string().into_bytes()),
        Ok(None) => (2, Vec::new()),
    };
    sys::write(&output);
    status
}

/// Passes an event to the running actor. Without one, the event starts it, or concerns the module as a whole.
pub(crate) fn handle(actors: &[Code], running: &mut Option<Box<dyn Running>>, event: Event, input: &[u8]) -> Handled {
    IS_MIGRATING.set(matches!(event.kind, event::EXPORT | event::IMPORT));
    if let Some(running) = running {
        return running.handle(event, input);
    }

    if cfg!(target_family = "wasm") {
        std::panic::set_hook(Box::new(report_panic));
    }

    let selected = || plain_actors(actors).nth(event.number as usize).ok_or(EventError::NoSuchActor);
    match event.kind {
        event::DESCRIBE => return Ok(describe(actors)),
        event::DURABLE_JOB => return run_job(actors, input).map(Some),
        event::CHECK_ARGUMENTS => (selected()?.check_args)(input)?,
        event::START => *running = Some((selected()?.start)(input)?),
        event::IMPORT => {
            let (version, state) = input.split_first_chunk().ok_or(EventError::EmptyState)?;
            let import = selected()?.import;
            *running = Some(import(u32::from_le_bytes(*version), State(state.to_vec()))?);
        }
        kind => return Err(EventError::NotRunning { kind }),
    }
    Ok(Some(Vec::new()))
}

fn plain_actors(actors: &[Code]) -> impl Iterator<Item = PlainCode> {
    actors.iter().filter_map(|code| if let Kind::Plain(code) = code.0 { Some(code) } else { None })
}

fn durable_actors(actors: &[Code]) -> impl Iterator<Item = DurableCode> {
    actors.iter().filter_map(|code| if let Kind::Durable(code) = code.0 { Some(code) } else { None })
}

/// Returns the JSON from which a node learns which actors the module has.
fn describe(actors: &[Code]) -> Option<Vec<u8>> {
    let description = Description {
        actors: plain_actors(actors).collect(),
        durable: durable_actors(actors).map(|code| code.kind()).collect(),
        http_methods: durable_actors(actors).flat_map(|code| code.http_methods()).collect(),
    };
    serde_json::to_vec(&description).ok()
}

/// Runs an encoded [`Job`] of a durable actor, and returns its encoded outcome.
fn run_job(actors: &[Code], input: &[u8]) -> Result<Vec<u8>, EventError> {
    let job: Job = codec::decode(CODEC_VERSION, input).map_err(EventError::Job)?;
    OBSERVER.get_or_init(|| report_progress);

    let code = durable_actors(actors).find(|code| code.kind() == job.actor.kind).ok_or(EventError::NoSuchActor)?;
    Ok(codec::encode(CODEC_VERSION, &code.run(job, None).0))
}

#[derive(Serialize)]
struct Description {
    actors: Vec<PlainCode>,
    durable: Vec<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    http_methods: Vec<HttpMethod>,
}

fn report_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let at = panic.location().map(|at| format!(" at {at}")).unwrap_or_default();
    let _ = Request::Panic.send(format!("{}{at}", panic.payload_as_str().unwrap_or("no message")).as_bytes());
}

/// Writes the index of the input and the step, which the node reads if the job traps.
fn report_progress(progress: &Progress) {
    thread_local! {
        static INPUT: Cell<u32> = const { Cell::new(0) };
    }
    if let Progress::Loading(input) = progress {
        INPUT.set(*input);
    }
    sys::write(&codec::encode(CODEC_VERSION, &(INPUT.get(), progress)));
}
