//! Keeps a copy of the instances' output on disk, so that it survives a restart of the node.
//!
//! Each buffer of [`Logs`] has a file `DEPLOYMENT.INSTANCE.REVISION`. A line has the CRC-32C of a [`LogLine`]'s JSON, a
//! space, and that JSON. Files aren't synced, so a power cut may cost their last lines.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use tiebeam_deployments::LogLine;
use tiebeam_wire::checksum::crc32c;
use tiebeam_world::lock;

use crate::disk::create_readable_dir;
use crate::logs::{BufferKey, Logs};

/// Once this much was appended to a file, it is written anew with the lines that its buffer still has.
const REWRITE_AFTER_BYTES: usize = 256 * 1024;

/// The files of one node. Its methods block.
#[derive(Debug)]
pub(crate) struct LogFiles {
    dir: PathBuf,
    files: BTreeMap<BufferKey, Saved>,
}

#[derive(Debug, Default)]
struct Saved {
    /// The sequence number of the file's last line.
    sequence: u64,
    /// How much may still be appended. Zero if the file may end with a partial line.
    room: usize,
}

impl LogFiles {
    pub(crate) const fn new(dir: PathBuf) -> Self {
        Self { dir, files: BTreeMap::new() }
    }

    /// Adds the lines of all files to `logs`, except for damaged ones.
    pub(crate) fn load(&mut self, logs: &Mutex<Logs>) {
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let Some(key) = entry.file_name().to_str().and_then(parse_name) else { continue };
            let Ok(file) = File::open(entry.path()) else { continue };
            let saved = self.files.entry(key.clone()).or_default();
            for line in BufReader::new(file).split(b'\n').map_while(Result::ok).filter_map(|bytes| decode(&bytes)) {
                saved.sequence = line.sequence;
                lock(logs).insert(key.clone(), line);
            }
        }
    }

    /// Writes the new lines, and removes the files of dropped buffers.
    pub(crate) fn save(&mut self, logs: &Mutex<Logs>) -> io::Result<()> {
        let keys = lock(logs).keys();
        for (key, _) in self.files.extract_if(.., |key, _| !keys.contains(key)) {
            // If the file stays, the next start reads it and drops it again.
            let _ = fs::remove_file(path(&self.dir, &key));
        }
        keys.iter().try_for_each(|key| self.save_buffer(key, logs))
    }

    fn save_buffer(&mut self, key: &BufferKey, logs: &Mutex<Logs>) -> io::Result<()> {
        let saved = self.files.entry(key.clone()).or_default();
        let mut lines = lock(logs).lines_after(key, saved.sequence);
        if lines.is_empty() {
            return Ok(());
        }

        let text = encode(&lines)?;
        if let Some(room) = std::mem::take(&mut saved.room).checked_sub(text.len()) {
            File::options().append(true).open(path(&self.dir, key))?.write_all(text.as_bytes())?;
            saved.room = room;
        } else {
            lines = lock(logs).lines_after(key, 0);
            create_private(&self.dir)?;
            let new = self.dir.join("new");
            fs::write(&new, encode(&lines)?)?;
            fs::rename(new, path(&self.dir, key))?;
            saved.room = REWRITE_AFTER_BYTES;
        }

        saved.sequence = lines.last().map_or(0, |line| line.sequence);
        Ok(())
    }
}

/// The directories above stay open, since programs of other users have their data there.
fn create_private(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), create_readable_dir)?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn path(dir: &Path, (deployment, instance, revision): &BufferKey) -> PathBuf {
    dir.join(format!("{deployment}.{instance}.{revision}"))
}

fn parse_name(name: &str) -> Option<BufferKey> {
    let (rest, revision) = name.rsplit_once('.')?;
    let (deployment, instance) = rest.rsplit_once('.')?;
    Some((deployment.to_owned(), instance.parse().ok()?, revision.parse().ok()?))
}

fn encode(lines: &[LogLine]) -> serde_json::Result<String> {
    let with_checksum = |json: String| format!("{:08x} {json}\n", crc32c(json.as_bytes()));
    lines.iter().map(|line| serde_json::to_string(line).map(with_checksum)).collect()
}

fn decode(bytes: &[u8]) -> Option<LogLine> {
    let (checksum, json) = str::from_utf8(bytes).ok()?.split_once(' ')?;
    serde_json::from_str(json).ok().filter(|_| u32::from_str_radix(checksum, 16) == Ok(crc32c(json.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment_file::tests::assignment;

    const GOLDEN: &str = "cf5ff68e {\"sequence\":1,\"at_ms\":9,\"instance\":0,\"version\":2,\"text\":\"first\"}\n";

    /// Starts as a node does, saves each of `texts`, and returns the lines of instance 0.
    fn run(dir: &Path, texts: &[&str]) -> Vec<String> {
        let logs = Mutex::new(Logs::new(0));
        let mut files = LogFiles::new(dir.to_owned());
        files.load(&logs);
        for text in texts {
            lock(&logs).push(&assignment(0), 5, 9, text);
            files.save(&logs).unwrap();
        }
        lock(&logs).lines_after(&("resize".to_owned(), 0, 5), 0).into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn file_is_golden_and_damage_costs_only_the_damaged_lines() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("resize.0.5");
        run(dir.path(), &["first"]);
        assert_eq!(fs::read_to_string(&file).unwrap(), GOLDEN);
        run(dir.path(), &["second", "two\nlines", "torn"]);
        let text = fs::read_to_string(&file).unwrap().replace("second", "secund");
        fs::write(&file, &text[..text.len() - 4]).unwrap();
        run(dir.path(), &["last"]);
        assert_eq!(run(dir.path(), &[]), ["first", "two\nlines", "last"]);
    }

    #[test]
    fn files_are_limited_in_size_and_number() {
        let dir = tempfile::tempdir().unwrap();
        let long = "x".repeat(4096);
        let kept = run(dir.path(), &[long.as_str(); 300]);
        assert!(dir.path().join("resize.0.5").metadata().unwrap().len() < 600_000);
        assert_eq!(run(dir.path(), &[]), kept);

        let logs = Mutex::new(Logs::new(0));
        let mut files = LogFiles::new(dir.path().to_owned());
        files.load(&logs);
        (1..300).for_each(|instance| lock(&logs).push(&assignment(instance), 5, 9, ""));
        files.save(&logs).unwrap();
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 256);
    }
}
