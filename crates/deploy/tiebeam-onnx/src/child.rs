//! Turns a second start of the running program into the process of one model.
//!
//! A node may be part of any program, so there is no other executable to start, and no `main` to add an argument to.
//! The loader therefore calls `enter` before `main`. With [`CHILD_VARIABLE`] set, that function never returns.
#![allow(unsafe_code, reason = "only a section of the executable lets a library run before `main`")]

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::worker::Worker;

/// The environment variable that makes [`child_program`] a [`Worker`] behind a port with frames.
pub const CHILD_VARIABLE: &str = "TIEBEAM_ONNX_CHILD";

/// Names the running executable even after an upgrade has replaced its file, so both sides always have one version.
const OWN_EXECUTABLE: &str = "/proc/self/exe";

// The kinds of a port's frames.
const REPLY: u8 = 2;
const ERROR: u8 = 3;

/// Whether `enter` ran in this process, and would have served.
static CAN_ENTER: AtomicBool = AtomicBool::new(false);

// SAFETY: the section holds pointers to C functions. `enter` needs nothing that Rust sets up for `main`.
#[cfg_attr(target_os = "linux", unsafe(link_section = ".init_array"))]
#[used]
static ENTRY: extern "C" fn() = enter;

/// Returns the program to start with [`CHILD_VARIABLE`].
///
/// There is none outside Linux, if this code is part of a shared library, or if the executable's file grants
/// privileges.
#[must_use]
pub fn child_program() -> Option<&'static Path> {
    let executable = std::fs::read_link(OWN_EXECUTABLE).ok()?;
    let mappings = std::fs::read("/proc/self/maps").ok()?;
    let address = (&raw const ENTRY).addr();
    let is_in_executable = String::from_utf8_lossy(&mappings).lines().any(|line| {
        line.ends_with(&*executable.to_string_lossy()) && addresses(line).is_some_and(|range| range.contains(&address))
    });
    (is_in_executable && CAN_ENTER.load(Ordering::Relaxed)).then_some(Path::new(OWN_EXECUTABLE))
}

fn addresses(mapping: &str) -> Option<std::ops::Range<usize>> {
    let (start, end) = mapping.split(' ').next()?.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

extern "C" fn enter() {
    // A worker loads the library that its caller names, so it must have no more privileges than that caller.
    let may_serve = !has_gained_privileges();
    if std::env::var_os(CHILD_VARIABLE).is_none() {
        CAN_ENTER.store(may_serve, Ordering::Relaxed);
        return;
    }
    let served = if may_serve { serve_standard_streams() } else { Err(io::ErrorKind::PermissionDenied.into()) };
    if let Err(error) = &served {
        drop(writeln!(io::stderr(), "the process of an ONNX model can't serve its node: {error}"));
    }
    // SAFETY: it takes no pointer. Unlike `exit`, it skips the destructors of a program that has never begun.
    unsafe { libc::_exit(i32::from(served.is_err())) }
}

#[cfg(target_os = "linux")]
fn has_gained_privileges() -> bool {
    // SAFETY: it takes no pointer, and only reads what the kernel has passed to the process.
    unsafe { libc::getauxval(libc::AT_SECURE) != 0 }
}

#[cfg(not(target_os = "linux"))]
const fn has_gained_privileges() -> bool {
    true
}

fn serve_standard_streams() -> io::Result<()> {
    // Text that the library prints must go to the log, and not between the frames.
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    // SAFETY: it takes no pointer, and both descriptors stay open.
    if unsafe { libc::dup2(libc::STDERR_FILENO, libc::STDOUT_FILENO) } < 0 {
        return Err(io::Error::last_os_error());
    }
    serve(io::stdin().lock(), output)
}

/// Answers frames until the input ends.
fn serve(mut input: impl BufRead, mut output: impl Write) -> io::Result<()> {
    let mut worker = Worker::default();
    while !input.fill_buf()?.is_empty() {
        let mut length = [0; 4];
        let mut kind_and_id = [0; 9];
        input.read_exact(&mut length)?;
        input.read_exact(&mut kind_and_id)?;
        let mut request = vec![0; u32::from_be_bytes(length) as usize];
        input.read_exact(&mut request)?;

        let (kind, body) = match worker.handle(&request) {
            Ok(reply) => (REPLY, reply),
            Err(error) => (ERROR, error.to_string().into_bytes()),
        };
        kind_and_id[0] = kind;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?.to_be_bytes();
        output.write_all(&[&length[..], &kind_and_id[..], &body[..]].concat())?;
    }
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn program_with_a_foreign_main_answers_frames_and_never_runs_that_main() {
        let mut command = Command::new(child_program().unwrap());
        command.arg("--list").env(CHILD_VARIABLE, "1").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(b"\0\0\0\0\x01\0\0\0\0\0\0\0\x07").unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success());
        assert_eq!(output.stdout, b"\0\0\0\x0e\x03\0\0\0\0\0\0\0\x07value is empty");
    }
}
