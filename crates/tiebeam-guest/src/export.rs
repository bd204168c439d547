//! The function that a module exports, through which its node gives it all events.

use std::cell::{Cell, UnsafeCell};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_durable_code::actor::HttpMethod;
use tiebeam_durable_code::job::{Job, OBSERVER, Progress};
use tiebeam_wire::codec;

use crate::actor::run;
use crate::durable::{Durable, DurableCode};
use crate::node::{Request, parse};
use crate::state::IS_MIGRATING;
use crate::table::Handled;
use crate::{Actor, Ctx, ExitReason, MessageTable, State, sys};

/// The version byte of the values in the codec.
const CODEC_VERSION: u8 = 1;

type Started = Result<Box<dyn Running>, String>;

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
    check_args: fn(&[u8]) -> Result<(), String>,
    #[serde(skip)]
    import: fn(u32, State) -> Started,
}

/// An actor that [`export!`](crate::export) takes. The compiler infers `Sort`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an actor that a module can export",
    note = "it needs `#[tiebeam::actor]` or `#[tiebeam::durable]`, and `Serialize` and `Deserialize`; so do the arguments of `init`"
)]
pub trait Exported<Sort> {
    /// Its code.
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
    fn handle(&mut self, event: (u32, u32, u64), input: &[u8]) -> Handled;
}

impl<A: Actor + Serialize> Running for (A, MessageTable<A>) {
    fn handle(&mut self, (event, number, call): (u32, u32, u64), input: &[u8]) -> Handled {
        let (actor, table) = self;
        match event {
            2 => return table.handle(actor, number, input, call),
            3 => return table.handle_json(actor, input, call),
            4 => run(actor.info(parse(input), &mut Ctx::new())),
            5 => run(actor.terminate(&parse(input), &mut Ctx::new())),
            6 => return export(actor, number).map(Some),
            _ => return Err(format!("it doesn't know the event {event}")),
        }
        Ok(Some(Vec::new()))
    }
}

fn args<A: Actor<Args: DeserializeOwned>>(json: &[u8]) -> Result<A::Args, String> {
    serde_json::from_slice(json).map_err(|error| format!("the arguments don't fit {}: {error}", A::NAME))
}

fn start<A: Actor<Args: DeserializeOwned> + Serialize>(json: &[u8]) -> Started {
    let actor = args::<A>(json).map_err(ExitReason::Other).and_then(|args| run(A::init(args, &mut Ctx::new())));
    Ok(Box::new((actor.map_err(|reason| serde_json::to_string(&reason).unwrap_or_default())?, A::table())))
}

/// Returns the version of the state, and then the state.
fn export<A: Actor + Serialize>(actor: &A, for_version: u32) -> Result<Vec<u8>, String> {
    let (version, state) = match (for_version < A::VERSION).then(|| actor.downgrade(for_version)).flatten() {
        Some(state) => (for_version, state),
        None => (A::VERSION, State::of(actor)),
    };
    Ok([&version.to_le_bytes(), &*state?.0].concat())
}

fn import<A: Actor + Serialize + DeserializeOwned>(version: u32, state: State) -> Started {
    let (actor, hint) = match version.cmp(&A::VERSION) {
        std::cmp::Ordering::Less => (A::migrate(version, state), "see `migrate`"),
        std::cmp::Ordering::Equal => {
            (state.read(), "give a new or removed field #[serde(default)], or raise the version and write `migrate`")
        }
        std::cmp::Ordering::Greater => (state.read(), "write `downgrade` in the newer code"),
    };
    let explain = |error| {
        format!("the state of version {version} doesn't fit version {} of the type: {error}; hint: {hint}", A::VERSION)
    };
    Ok(Box::new((actor.map_err(explain)?, A::table())))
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
    // SAFETY: only this function has the cell, and by its contract it doesn't run twice at once.
    let handled = RUNNING.with(|running| handle(actors, unsafe { &mut *running.get() }, event, &sys::read(length)));
    let (status, output) = match handled {
        Ok(Some(output)) => (0, output),
        Err(reason) => (1, reason.into_bytes()),
        Ok(None) => (2, Vec::new()),
    };
    sys::write(&output);
    status
}

pub(crate) fn handle(
    actors: &[Code],
    running: &mut Option<Box<dyn Running>>,
    event: (u32, u32, u64),
    input: &[u8],
) -> Handled {
    IS_MIGRATING.set(matches!(event.0, 6 | 7));
    if let Some(running) = running {
        return running.handle(event, input);
    }
    if cfg!(target_family = "wasm") {
        std::panic::set_hook(Box::new(report_panic));
    }
    let mut plain = actors.iter().filter_map(|code| if let Kind::Plain(code) = code.0 { Some(code) } else { None });
    let mut durable = actors.iter().filter_map(|code| if let Kind::Durable(code) = code.0 { Some(code) } else { None });
    let missing = || "the module has no such actor".to_owned();
    *running = Some(match event.0 {
        0 => {
            let http_methods = durable.clone().flat_map(|code| code.http_methods()).collect();
            let actors: Vec<_> = plain.collect();
            let kinds: Vec<_> = durable.map(|code| code.kind()).collect();
            return Ok(serde_json::to_vec(&Description { actors, durable: kinds, http_methods }).ok());
        }
        1 => (plain.nth(event.1 as usize).ok_or_else(missing)?.start)(input)?,
        7 => {
            let (version, state) = input.split_first_chunk().ok_or("the state is empty")?;
            (plain.nth(event.1 as usize).ok_or_else(missing)?.import)(
                u32::from_le_bytes(*version),
                State(state.to_vec()),
            )?
        }
        8 => {
            let job: Job = codec::decode(CODEC_VERSION, input).map_err(|error| error.to_string())?;
            OBSERVER.get_or_init(|| report_progress);
            let code = durable.find(|code| code.kind() == job.actor.kind).ok_or_else(missing)?;
            return Ok(Some(codec::encode(CODEC_VERSION, &code.run(job, None).0)));
        }
        9 => return (plain.nth(event.1 as usize).ok_or_else(missing)?.check_args)(input).map(|()| Some(Vec::new())),
        event => return Err(format!("no actor runs that could handle the event {event}")),
    });
    Ok(Some(Vec::new()))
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
