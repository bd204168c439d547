//! The process's one engine of wasmtime, its clock, and the number of sandboxes that the process can hold.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::Thread;
use std::time::Duration;

use tiebeam_api::deployment::ACTOR_MEMORY_BYTES_MAX;
use wasmtime::Config;

use crate::error::LoadError;

/// The time after which a handler yields, and the unit in which its time is counted.
const TICK: Duration = Duration::from_millis(1);

/// After so many ticks without a handler the clock rests.
const IDLE_TICKS: u32 = 50;

/// A resting clock still ticks this often, in case a thread was suspended just after it had asked for ticks.
const RESTING_TICK: Duration = Duration::from_secs(1);

/// The native stack of a handler. The node's own functions get as much again. An actor that needs more crashes.
const STACK_BYTES: usize = 512 * 1024;

/// The memory mappings of one sandbox at most, and those that are left to the rest of the process.
const MAPPINGS_EACH: usize = 6;
const MAPPINGS_RESERVED: usize = 4096;

/// The sandboxes whose address space a process has. Further actors don't start. A `vm.max_map_count` below 724,096
/// allows fewer.
const SANDBOXES_MAX: usize = 120_000;

pub(crate) struct Engine {
    pub(crate) wasmtime: wasmtime::Engine,
    clock: Thread,
    /// A process that runs out of mappings can't allocate memory any more.
    pub(crate) sandboxes_max: usize,
}

static ENGINE: LazyLock<wasmtime::Result<Engine>> = LazyLock::new(Engine::new);

/// Whether a handler has run since the clock last looked.
static IS_USED: AtomicBool = AtomicBool::new(false);

pub(crate) static SANDBOXES: AtomicUsize = AtomicUsize::new(0);

impl Engine {
    pub(crate) fn get() -> Result<&'static Self, LoadError> {
        ENGINE.as_ref().map_err(|error| LoadError::NoEngine { reason: format!("{error:#}") })
    }

    fn new() -> wasmtime::Result<Self> {
        let mut config = Config::new();
        config.epoch_interruption(true).max_wasm_stack(STACK_BYTES).async_stack_size(2 * STACK_BYTES);
        // Four gigabytes each would spare the bounds checks, but a process could hold only 32,000 actors.
        config.memory_reservation(ACTOR_MEMORY_BYTES_MAX).memory_may_move(false);
        config.memory_guard_size(64 * 1024).guard_before_linear_memory(false);
        config.wasm_multi_memory(false).wasm_memory64(false);
        config.wasm_backtrace_max_frames(None).generate_address_map(false).native_unwind_info(false);
        let wasmtime = wasmtime::Engine::new(&config)?;

        let ticked = wasmtime.clone();
        // A thread of its own, since the handlers that it interrupts may occupy all others.
        let clock = std::thread::Builder::new().name("wasm-clock".to_owned()).spawn(move || tick(&ticked))?;

        let mappings = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok();
        let mappings = mappings.and_then(|text| text.trim().parse::<usize>().ok()).unwrap_or(65_530);
        let sandboxes_max = (mappings.saturating_sub(MAPPINGS_RESERVED) / MAPPINGS_EACH).min(SANDBOXES_MAX);
        Ok(Self { wasmtime, clock: clock.thread().clone(), sandboxes_max })
    }

    /// Makes the clock tick for at least [`IDLE_TICKS`] from now.
    #[inline]
    pub(crate) fn keep_ticking(&self) {
        if !IS_USED.load(Ordering::Relaxed) {
            IS_USED.store(true, Ordering::Relaxed);
            self.clock.unpark();
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "it limits real processor time, also where a test has paused the clock")]
fn tick(engine: &wasmtime::Engine) -> ! {
    loop {
        let is_used = IS_USED.swap(false, Ordering::Relaxed);
        if !is_used {
            std::thread::park_timeout(RESTING_TICK);
        }
        for _ in 0..if is_used { IDLE_TICKS } else { 1 } {
            std::thread::sleep(TICK);
            engine.increment_epoch();
        }
    }
}
