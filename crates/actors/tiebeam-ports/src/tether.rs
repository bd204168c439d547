//! Makes the kernel kill a process group when this process dies.
//!
//! This process holds both ends of a pipe. Each end is set up to send SIGKILL to the group when the other end is closed
//! (`O_ASYNC`, `F_SETOWN` and `F_SETSIG` in fcntl(2)), and the kernel closes them one after the other however this
//! process ends. `PR_SET_PDEATHSIG` is no alternative: it fires when the spawning *thread* ends, and misses
//! grandchildren.
#![allow(unsafe_code, reason = "no safe interface offers these calls, or runs code between fork and exec")]

use std::io::{self, PipeReader, PipeWriter};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Kills the process group of a command when it is dropped, and when this process dies. Works only on Linux.
#[derive(Debug)]
pub struct Tether {
    _reader: PipeReader,
    writer: PipeWriter,
}

impl Tether {
    /// Gives `command` a process group of its own, and ties that group to the returned value. Spawn the command once,
    /// and then drop it.
    ///
    /// # Errors
    /// If this process has too many open files.
    pub fn attach(command: &mut Command) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        command.process_group(0);
        #[cfg(target_os = "linux")]
        {
            use std::os::fd::AsFd;

            // The command owns copies, so that its descriptors are valid whenever it is spawned.
            let ends = [reader.as_fd().try_clone_to_owned()?, writer.as_fd().try_clone_to_owned()?];
            // The child arms the pipe, which it shares until exec. So the program never runs without the tether.
            // SAFETY: the closure allocates nothing, and calls only getpid and fcntl, which are async-signal-safe.
            unsafe { command.pre_exec(move || ends.iter().try_for_each(arm)) };
        }
        Ok(Self { _reader: reader, writer })
    }

    /// Returns a pipe that kills the group when anything is written to it.
    pub(crate) fn trigger(&self) -> io::Result<PipeWriter> {
        self.writer.try_clone()
    }
}

/// Makes an event on `end` kill the group that the calling process leads.
#[cfg(target_os = "linux")]
fn arm(end: &std::os::fd::OwnedFd) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    /// From `asm-generic/fcntl.h`. The crate `libc` lacks it.
    const F_SETSIG: libc::c_int = 10;

    let group = -rustix::process::getpid().as_raw_nonzero().get();
    for (operation, argument) in [(libc::F_SETOWN, group), (F_SETSIG, libc::SIGKILL), (libc::F_SETFL, libc::O_ASYNC)] {
        // SAFETY: the descriptor is open, and each of these operations takes an integer, not a pointer.
        if unsafe { libc::fcntl(end.as_raw_fd(), operation, argument) } == -1 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}
