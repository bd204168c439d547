//! `tiebeam deploy run` and `cancel`: commands that run once with the environment of a deployment.

use std::io::Write as _;
use std::ops::ControlFlow::{Break, Continue};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::deployment::{CommandRunState, CommandRunView, CommandSpec, LogLineView, TimeSpan};
use tiebeam_api::operations::{CancelCommandRun, GetCommandRun, GetDeploymentLogs, StartCommandRun};
use tokio::signal::unix::{SignalKind, signal};

use super::wait::{Silence, pause, poll, while_unavailable};
use crate::arguments;
use crate::http::{self, Node};
use crate::output::{Output, printable, report, show, stdout, time, warn};

/// How often the state and the output of a run are asked for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How many lines are asked for at once.
const PAGE_LINES: u32 = 1_000;

/// How the lines begin that a node adds to the output.
const NOTE_PREFIX: &str = "tiebeam: ";

/// The status of a run that was cancelled, as that of a program after Ctrl-C.
const CANCELLED: u8 = 130;

/// How many of the ended runs `deploy status` prints.
const ENDED_SHOWN: usize = 5;

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// The deployment's name, as `tiebeam deploy list` prints it.
    name: String,
    /// Stop the command after this time, at most 24h. Default: 1h.
    #[arg(long, value_parser = arguments::duration)]
    timeout: Option<Duration>,
    /// Print the id of the run, and return when that is stored.
    #[arg(long)]
    no_wait: bool,
    /// The program and its arguments. No shell reads them.
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

/// Runs a command, prints its output, and returns its status.
pub(super) fn run(node: &Node, args: RunArgs, output: Output) -> Result<ExitCode> {
    let RunArgs { name, timeout, no_wait, command } = args;
    let mut command = CommandSpec::new(command);
    if let Some(timeout) = timeout {
        command.timeout = TimeSpan { ms: arguments::milliseconds(timeout) };
    }
    command.check()?;

    let id = format!("run-{:08x}", tiebeam_world::random() as u32);
    let start = || {
        let unknown = || format!("{id} may have started; hint: tiebeam deploy status {name}");
        match node.try_send(StartCommandRun::new(&name, command).id(&id)) {
            Err((ErrorKind::NoAnswer, error)) => Err(error).with_context(unknown),
            started => started.map_err(|(_, error)| error),
        }
    };
    if no_wait {
        let run = start()?;
        report(output, &run, &run.id)?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut follower = Follower::new(node, &name, &id, output)?;
    let interrupts = count_interrupts()?;
    start()?;

    let goes_on = || format!("{id} may still run; hint: tiebeam deploy cancel {name} {id}");
    let run = follower.follow(&interrupts).with_context(goes_on)?;
    if output == Output::Json {
        writeln!(stdout(), "{}", serde_json::to_string(&run)?)?;
    }
    exit_code(&run)
}

/// Cancels a run, and waits until it has ended.
pub(super) fn cancel(node: &Node, name: &str, id: &str, output: Output) -> Result<()> {
    node.send(CancelCommandRun::new(name, id))?;
    let run = poll(Duration::MAX, || match node.try_send(GetCommandRun::new(name, id)) {
        Ok(run) if run.state.has_ended() => Ok(Break(run)),
        Ok(_) => Ok(Continue(format!("waiting for {id} to stop"))),
        Err(error) => while_unavailable(error),
    })?;

    let text = match run.state {
        CommandRunState::Cancelled => format!("{id} is cancelled"),
        state => format!("{id} has ended already: it has {state}"),
    };
    report(output, &run, &text)
}

/// Prints a table of the unfinished and the last ended runs, if there are any.
pub(super) fn show_recent(runs: &[CommandRunView]) -> Result<()> {
    if runs.is_empty() {
        return Ok(());
    }
    let (ended, mut shown): (Vec<_>, Vec<_>) = runs.iter().partition(|run| run.state.has_ended());
    shown.extend(ended.into_iter().take(ENDED_SHOWN));

    writeln!(stdout())?;
    show(Output::Table, &["run", "program", "version", "node", "state", "asked", "by", "reason"], &shown, |run| {
        [
            run.id.clone(),
            run.program.clone(),
            run.version.map(|version| version.to_string()).unwrap_or_default(),
            run.node.clone().unwrap_or_default(),
            run.state.to_string(),
            time(run.at_ms),
            run.by.clone(),
            run.reason.clone(),
        ]
    })
}

fn exit_code(run: &CommandRunView) -> Result<ExitCode> {
    if let Some(status) = run.exit_status {
        return Ok(u8::try_from(status).map_or(ExitCode::FAILURE, ExitCode::from));
    }
    if run.state == CommandRunState::Cancelled {
        writeln!(std::io::stderr(), "{} is cancelled", run.id)?;
        return Ok(ExitCode::from(CANCELLED));
    }
    bail!("{} has failed: {}", run.id, run.reason)
}

/// Returns a counter of Ctrl-C and SIGTERM, which no longer end this program.
fn count_interrupts() -> Result<Arc<AtomicUsize>> {
    let _entered = http::runtime()?.enter();
    let count = Arc::new(AtomicUsize::new(0));

    let mut interrupt = signal(SignalKind::interrupt())?;
    let counted = Arc::clone(&count);
    drop(tiebeam_world::spawn("deploy.interrupt", async move {
        while interrupt.recv().await.is_some() {
            counted.fetch_add(1, Ordering::Relaxed);
        }
    }));

    // `timeout` sends SIGTERM twice, which must not count as impatience.
    let mut terminate = signal(SignalKind::terminate())?;
    let counted = Arc::clone(&count);
    drop(tiebeam_world::spawn("deploy.terminate", async move {
        terminate.recv().await;
        counted.fetch_max(1, Ordering::Relaxed);
    }));
    Ok(count)
}

/// Prints the output of one run.
struct Follower<'a> {
    node: &'a Node,
    name: &'a str,
    id: &'a str,
    output: Output,
    /// The position after the last line that was printed.
    next: String,
    printed: u64,
    /// The last progress that was printed.
    progress: String,
    silence: Silence,
}

impl<'a> Follower<'a> {
    /// Takes its position before the run starts, so that it gets the first lines too.
    fn new(node: &'a Node, name: &'a str, id: &'a str, output: Output) -> Result<Self> {
        let next = node.send(GetDeploymentLogs::new(name).run(id))?.next;
        Ok(Self { node, name, id, output, next, printed: 0, progress: String::new(), silence: Silence::default() })
    }

    /// Prints lines until the run has ended. The first interrupt cancels the run, and the second one ends the wait.
    fn follow(&mut self, interrupts: &AtomicUsize) -> Result<CommandRunView> {
        let mut is_cancelled = false;
        loop {
            match interrupts.load(Ordering::Relaxed) {
                0 => {}
                1 if is_cancelled => {}
                1 => is_cancelled = self.cancel()?,
                _ => bail!("interrupted twice"),
            }

            // The state is read first, so that all lines of an ended run are in the log.
            let run =
                unless_unavailable(self.silence.excuse(self.node.try_send(GetCommandRun::new(self.name, self.id))))?;
            let is_read = self.print_new_lines()?;
            match run {
                Some(run) if run.state.has_ended() && is_read => {
                    self.warn_of_missing_lines(&run);
                    return Ok(run);
                }
                Some(run) if !run.state.has_ended() => self.print_progress(run.reason)?,
                _ => {}
            }
            pause(POLL_INTERVAL);
        }
    }

    /// Returns whether the cancellation is stored.
    fn cancel(&mut self) -> Result<bool> {
        self.print_progress("it is being stopped".to_owned())?;
        Ok(unless_unavailable(self.silence.excuse(self.node.try_send(CancelCommandRun::new(self.name, self.id))))?
            .is_some())
    }

    /// Returns false if the cluster can't be asked at the moment.
    fn print_new_lines(&mut self) -> Result<bool> {
        loop {
            let request = GetDeploymentLogs::new(self.name).run(self.id).after(&self.next).limit(PAGE_LINES);
            let Some(page) = unless_unavailable(self.silence.excuse(self.node.try_send(request)))? else {
                return Ok(false);
            };

            for line in &page.lines {
                self.print(line)?;
                self.printed += 1;
            }
            self.next = page.next;
            if page.lines.len() < PAGE_LINES as usize {
                return Ok(true);
            }
        }
    }

    fn print(&self, line: &LogLineView) -> Result<()> {
        match self.output {
            Output::Json => writeln!(stdout(), "{}", serde_json::to_string(line)?)?,
            Output::Table if line.text.starts_with(NOTE_PREFIX) => {
                writeln!(std::io::stderr(), "{}", printable(&line.text))?;
            }
            Output::Table => writeln!(stdout(), "{}", line.text)?,
        }
        Ok(())
    }

    fn print_progress(&mut self, progress: String) -> Result<()> {
        if !progress.is_empty() && progress != self.progress {
            writeln!(std::io::stderr(), "{}: {}", self.id, printable(&progress))?;
            self.progress = progress;
        }
        Ok(())
    }

    fn warn_of_missing_lines(&self, run: &CommandRunView) {
        let missing = run.lines.saturating_sub(self.printed);
        if missing > 0 {
            warn(&format!("{missing} lines of the output are missing: their node has dropped them, or doesn't answer"));
        }
    }
}

/// Returns `None` while the cores elect another orchestrator.
fn unless_unavailable<T>(answer: Result<T, (ErrorKind, anyhow::Error)>) -> Result<Option<T>> {
    match answer {
        Ok(value) => Ok(Some(value)),
        Err((ErrorKind::Unavailable, _)) => Ok(None),
        Err((_, error)) => Err(error),
    }
}
