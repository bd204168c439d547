//! Sends the module or the files of a deployment to the cluster.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tiebeam_admin_client::ErrorKind::{self, NoAnswer, RateLimited, Unavailable, Unreachable};
use tiebeam_api::operations::{PrepareFiles, StoreFilesPart, StoreModule};
use tiebeam_files::{Excludes, Manifest, PART_BYTES_MAX, PARTS_IN_FLIGHT_MAX, RequestWindow};
use tiebeam_world::lock;

use crate::deploy::wait::pause;
use crate::http::{Node, runtime};
use crate::output::warn;

/// The seconds between the attempts of a request. Together they outlast an election or the restart of a node.
const RETRY_PAUSES_S: [u64; 5] = [1, 2, 4, 8, 16];

/// A part that takes longer reduces the parts in flight, long before the timeout of a request.
const PART_TARGET_TIME: Duration = Duration::from_secs(5);

/// The failures after which the first request is repeated. A wrong address is reported at once.
const BUSY: &[ErrorKind] = &[Unavailable, RateLimited];

/// The failures after which a request is repeated once the node has answered another.
const BUSY_OR_DOWN: &[ErrorKind] = &[Unavailable, RateLimited, Unreachable, NoAnswer];

/// What the cluster must have before it accepts a spec.
pub(crate) struct Uploads {
    pub(super) module: Option<Bytes>,
    pub(super) archive: Option<Archive>,
}

/// The files of a program, packed into a temporary file.
pub(super) struct Archive {
    file: File,
    pub(super) manifest: Manifest,
}

impl Uploads {
    pub(crate) fn send(self, node: &Node, deployment: &str) -> Result<()> {
        if let Some(module) = self.module {
            let request = StoreModule::new(deployment, module);
            retry(BUSY, || node.try_send(request.clone()), back_off)?;
        }
        self.archive.map_or(Ok(()), |archive| archive.send(node))
    }
}

impl Archive {
    pub(super) fn pack(path: &Path, excludes: &Excludes) -> Result<Self> {
        let mut file = tempfile::tempfile().context("no temporary file can be created; hint: set TMPDIR")?;
        tiebeam_files::pack(path, excludes, &mut file)?;
        file.rewind()?;
        let manifest = Manifest::of(&mut file)?;
        Ok(Self { file, manifest })
    }

    /// Sends the parts that the cluster lacks, so the same command continues an interrupted upload.
    fn send(self, node: &Node) -> Result<()> {
        let request = PrepareFiles::new(self.manifest.parts().to_vec());
        let upload = retry(BUSY, || node.try_send(request.clone()), back_off)?;
        let style = ProgressStyle::with_template("uploading {bar:30} {percent}%, {eta} left")?;
        let bar = ProgressBar::new(upload.missing.len() as u64).with_style(style).with_finish(ProgressFinish::AndClear);

        let file = Mutex::new(self.file);
        send_parts(&upload.missing, &|index| {
            let part = read_part(&mut lock(&file), index)?;
            let request = StoreFilesPart::new(&upload.sha256, index, part);
            retry(
                BUSY_OR_DOWN,
                || node.try_send(request.clone()),
                |error, time| bar.suspend(|| back_off(error, time)),
            )?;
            bar.inc(1);
            Ok(())
        })
    }
}

fn read_part(file: &mut File, index: u32) -> Result<Bytes> {
    let mut part = Vec::with_capacity(PART_BYTES_MAX);
    file.seek(SeekFrom::Start(u64::from(index) * PART_BYTES_MAX as u64))?;
    file.take(PART_BYTES_MAX as u64).read_to_end(&mut part)?;
    Ok(part.into())
}

/// Sends several parts at a time, each in a thread. After the first failure, no further part begins.
fn send_parts(indexes: &[u32], send: &(dyn Fn(u32) -> Result<()> + Sync)) -> Result<()> {
    let runtime = runtime()?;
    let window = RequestWindow::new(PARTS_IN_FLIGHT_MAX, PART_TARGET_TIME);
    let first_error = OnceLock::new();

    std::thread::scope(|scope| {
        for index in indexes {
            let slot = runtime.block_on(window.acquire());
            if first_error.get().is_some() {
                break;
            }
            scope.spawn(|| match send(*index) {
                Ok(()) => slot.succeed(),
                Err(error) => drop(first_error.set(error)),
            });
        }
    });

    first_error.into_inner().map_or(Ok(()), Err)
}

/// Repeats a request after `transient` failures. That is safe, because the cluster stores uploads by their hashes.
fn retry<T>(
    transient: &[ErrorKind],
    mut send: impl FnMut() -> Result<T, (ErrorKind, anyhow::Error)>,
    mut wait: impl FnMut(&anyhow::Error, Duration),
) -> Result<T> {
    for seconds in RETRY_PAUSES_S {
        match send() {
            Err((kind, error)) if transient.contains(&kind) => wait(&error, Duration::from_secs(seconds)),
            result => return result.map_err(|(_, error)| error),
        }
    }
    send().map_err(|(_, error)| error)
}

fn back_off(error: &anyhow::Error, time: Duration) {
    warn(&format!("the upload continues in {time:?}: {error}"));
    pause(time);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a request succeeds whose first attempts fail in these ways, and the seconds that it waits.
    fn outcome(transient: &[ErrorKind], failures: &[ErrorKind]) -> (bool, u64) {
        let mut failures = failures.iter();
        let mut waited = 0;
        let send = || match failures.next() {
            Some(kind) => Err((*kind, anyhow::anyhow!("failed"))),
            None => Ok(()),
        };
        let result = retry(transient, send, |_, time| waited += time.as_secs());
        (result.is_ok(), waited)
    }

    #[test]
    fn parts_after_the_first_are_sent_side_by_side() {
        let (arrived, arrivals) = std::sync::mpsc::channel();
        let arrivals = Mutex::new(arrivals);
        let send = |index| match index {
            1 => Ok(lock(&arrivals).recv_timeout(Duration::from_secs(30))?),
            2 => Ok(arrived.send(())?),
            _ => Ok(()),
        };
        send_parts(&[0, 1, 2], &send).unwrap();
    }

    #[test]
    fn failed_part_ends_the_upload() {
        let error = send_parts(&[0, 1], &|index| {
            assert_eq!(index, 0);
            anyhow::bail!("refused")
        });
        assert_eq!(error.unwrap_err().to_string(), "refused");
    }

    #[test]
    fn only_transient_failures_are_retried_and_not_for_ever() {
        assert_eq!(outcome(BUSY_OR_DOWN, &[NoAnswer, Unreachable, Unavailable]), (true, 7));
        assert_eq!(outcome(BUSY_OR_DOWN, &[Unavailable; 6]), (false, 31));
        assert_eq!(outcome(BUSY_OR_DOWN, &[ErrorKind::Invalid]), (false, 0));
        assert_eq!(outcome(BUSY, &[Unreachable]), (false, 0));
    }
}
