//! Compares a call through a port with the round trip of a bare pipe: `make port-round-trip`.
//!
//! Each contender has its own copy of the same worker, this program, which answers each read of its standard input with
//! one write. All send the same bytes, a request with a body of 64 bytes, and wait for the reply before the next one.
//!
//! - The **blocking pipe** is one thread that calls `write` and then `read` on the worker's two pipes.
//! - The **tokio pipe** is one task that does the same with tokio's pipes, on the runtime that also runs the port.
//! - The **port** is one task that calls `request` with a timeout. It alone has ids, a mailbox, and parses replies.
//!
//! The contenders take turns, so that other load affects them alike. The figures are medians of all round trips. The
//! run fails if a port takes more than twice as long as the faster pipe.
#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::error::Error;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_actor::{ExitReason, System};
use tiebeam_ports::{Port, PortClient, PortConfig, Protocol};
use tiebeam_world::now;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const TURNS: usize = 20;
const CALLS_PER_TURN: usize = 2000;
const RATIO_MAX: f64 = 2.0;

fn main() -> Result<ExitCode> {
    if std::env::args().any(|arg| arg == "--worker") {
        return work().map(|()| ExitCode::SUCCESS);
    }
    let runtime = tokio::runtime::Runtime::new()?;
    let mut is_met = true;
    println!("protocol    blocking pipe  tokio pipe      port  port/blocking  port/tokio");
    for protocol in [Protocol::Frames, Protocol::Lines, Protocol::JsonLines] {
        let medians = runtime.block_on(async { tiebeam_world::spawn("measure", measure(protocol)).await })??;
        let [blocking, tokio, port] = medians.map(|median| median.as_secs_f64() * 1e6);
        let name = format!("{protocol:?}");
        let to_blocking = port / blocking;
        let to_tokio = port / tokio;
        println!("{name:<10}{blocking:>12.1} µs{tokio:>9.1} µs{port:>7.1} µs{to_blocking:>15.2}{to_tokio:>12.2}");
        is_met &= to_blocking.max(to_tokio) <= RATIO_MAX;
    }
    println!("the target, at most {RATIO_MAX} times the faster pipe, is {}", if is_met { "met" } else { "missed" });
    Ok(if is_met { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Answers each request with its own body. A request is small enough to arrive in one piece.
fn work() -> Result<()> {
    // Without the buffers of the standard library.
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let mut buffer = [0; 256];
    while let length @ 1.. = input.read(&mut buffer)? {
        let request = &mut buffer[..length];
        if request[0] == 0 {
            request[4] = 2;
            output.write_all(request)?;
        } else {
            let word = request.iter().position(|&byte| byte == b'r').ok_or("no request")?;
            request[word + 2..word + 7].copy_from_slice(b"reply");
            request.copy_within(..word, 2);
            output.write_all(&request[2..])?;
        }
    }
    Ok(())
}

/// Returns the medians of the blocking pipe, the tokio pipe and the port.
async fn measure(protocol: Protocol) -> Result<[Duration; 3]> {
    let text = format!("\"{}\"", "x".repeat(62));
    let request = Bytes::from(match protocol {
        Protocol::Frames => format!("\0\0\0\x40\x01\0\0\0\0\0\0\0\x01{text}"),
        Protocol::Lines => format!("request 10000 {text}\n"),
        _ => format!("{{\"id\":10000,\"request\":{text}}}\n"),
    });
    let body = Bytes::from(text);

    let program = std::env::current_exe()?;
    let worker = || {
        let mut command = Command::new(&program);
        command.arg("--worker").stdin(Stdio::piped()).stdout(Stdio::piped());
        command
    };
    let mut blocking_worker = worker().spawn()?;
    let mut tokio_worker = tokio::process::Command::from(worker()).spawn()?;
    let (mut input, mut output) = tokio_worker.stdin.take().zip(tokio_worker.stdout.take()).ok_or("no pipes")?;
    let port = System::local().spawn::<Port>(PortConfig::new(&program).arg("--worker").protocol(protocol)).await?;

    let mut blocking_times = Vec::new();
    let mut tokio_times = Vec::new();
    let mut port_times = Vec::new();
    let mut reply = [0; 256];
    for _ in 0..TURNS {
        let pipes = blocking_worker.stdin.as_mut().zip(blocking_worker.stdout.as_mut());
        let (blocking_input, blocking_output) = pipes.ok_or("no pipes")?;
        for _ in 0..CALLS_PER_TURN {
            let started = now();
            blocking_input.write_all(&request)?;
            assert!(blocking_output.read(&mut reply)? > body.len());
            blocking_times.push(now().since(started));
        }

        for _ in 0..CALLS_PER_TURN {
            let started = now();
            input.write_all(&request).await?;
            assert!(output.read(&mut reply).await? > body.len());
            tokio_times.push(now().since(started));
        }

        for _ in 0..CALLS_PER_TURN {
            let started = now();
            assert_eq!(port.request(body.clone(), Duration::from_secs(5)).await?, body);
            port_times.push(now().since(started));
        }
    }

    drop(input);
    tokio_worker.wait().await?;
    blocking_worker.wait()?;
    port.stop(ExitReason::Normal).await?;

    Ok([blocking_times, tokio_times, port_times].map(|mut times| {
        times.sort();
        times[times.len() / 2]
    }))
}
