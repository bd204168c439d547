//! Runs the real engines for the tests of a program, with logs in memory and skipped time.
//!
//! The test sends one command in each line of standard input, and gets its answer on standard output. Its code connects
//! as that of a deployment does. Time passes only while a command waits and the program has nothing to answer.

mod commands;

use std::io::{self, Write as _};
use std::sync::mpsc;
use std::time::Duration;

use serde::Serialize;
use tiebeam_actor::System;
use tiebeam_durable::DurableTestKit;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_workflow::Registry;
use tokio::runtime::{Builder, Handle};

use self::commands::{Command, CommandError};
use crate::connection::Connection;
use crate::error::SessionEnd;
use crate::jobs;
use crate::limits::CONNECT_TIME_MAX;
use crate::listener::Listener;
use crate::protocol::{Json, NodeMessage};
use crate::proxy;
use crate::suspects::{Admission, Suspects};

struct Kit {
    engines: DurableTestKit,
    system: System,
    /// Where the next program connects.
    listener: Option<Listener>,
    program: Option<Connection>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    Reply(Json),
    Refused(Json),
    Error(String),
}

/// Answers commands until standard input ends.
///
/// # Errors
/// If the standard streams can't be used.
pub fn run() -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build()?;
    let result = runtime.block_on(serve());
    // A thread may still hold the clock for an attempt.
    runtime.shutdown_background();
    result
}

async fn serve() -> io::Result<()> {
    let engines = DurableTestKit::start(&[], |_| Registry::new()).await;
    let mut kit = Kit { engines, system: System::new(NodeId(2), Incarnation(1)), listener: None, program: None };

    // The clock stands still while a thread blocks.
    while let Some(line) = tiebeam_world::blocking_io(|| io::stdin().lines().next().transpose()).await? {
        let answer = match kit.execute(&line).await {
            Ok(reply) => Answer::Reply(reply),
            Err(CommandError::Refused(error)) => Answer::Refused(error),
            Err(error) => Answer::Error(tiebeam_world::error_chain(&error)),
        };

        let mut line = serde_json::to_string(&answer)?.replace(['\r', '\n'], " ");
        line.push('\n');
        io::stdout().write_all(line.as_bytes())?;
    }
    Ok(())
}

impl Kit {
    async fn execute(&mut self, line: &str) -> Result<Json, CommandError> {
        let command = match serde_json::from_str(line)? {
            Command::Listen {} => {
                let listener = self.listener.insert(Listener::bind().map_err(SessionEnd::from)?);
                return commands::reply(listener.address());
            }
            Command::Restart {} => return commands::reply(self.restart().await?),
            command => command,
        };

        let program = self.program.as_ref().ok_or(SessionEnd::NotConnected)?;
        tokio::select! {
            biased;
            reason = program.ended() => Err(reason.into()),
            reply = commands::execute(&self.engines, command) => reply,
        }
    }

    /// Kills the engines, and starts new ones with the code of the program that connects.
    async fn restart(&mut self) -> Result<(), SessionEnd> {
        let runtime = Handle::current();
        let hold = hold_clock(&runtime, CONNECT_TIME_MAX);
        let stream = self.listener.take().ok_or(SessionEnd::NotConnected)?.accept().await?;
        drop(hold);

        let connection = Connection::open(Box::new(stream), Some(Box::new(move |limit| hold_clock(&runtime, limit))));
        let manifest = connection.greet().await?;
        let admission = Admission::new(Suspects::default());
        let code = jobs::hosted_code(connection.clone(), manifest.kinds, admission.clone());
        let registry = proxy::registry(&connection, &admission, &manifest.workflows, self.engines.durable_actors());
        let restarted = tiebeam_durable::restart_with_hosted(&mut self.engines, &self.system, code, registry).await;
        restarted.map_err(|reason| SessionEnd::Host(reason.to_string()))?;

        connection.tell(&NodeMessage::Ready {});
        if let Some(earlier) = self.program.replace(connection) {
            earlier.end(SessionEnd::Stopped);
        }
        Ok(())
    }
}

/// Keeps the paused clock from jumping until the result is dropped, for at most `limit` of real time. Tokio doesn't
/// move that clock while a blocking task runs.
fn hold_clock(runtime: &Handle, limit: Duration) -> Box<dyn Send> {
    let (hold, released) = mpsc::channel::<()>();
    drop(runtime.spawn_blocking(move || released.recv_timeout(limit)));
    Box::new(hold)
}
