//! A file in which the listener keeps what it has read from the cores, for a start without them. It has a line with a
//! checksum, and then JSON.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::checksum::crc32c;

/// Returns the default if there is no file.
pub(super) fn read<T: DeserializeOwned + Default>(dir: &Path, name: &str) -> io::Result<T> {
    let text = match fs::read_to_string(dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(T::default()),
        text => text?,
    };
    match text.split_once('\n') {
        Some((_, json)) if with_checksum(json) == text => Ok(serde_json::from_str(json)?),
        _ => Err(io::Error::other("file is damaged")),
    }
}

/// Replaces the file atomically. Only the node's user can read it.
pub(super) fn write(dir: &Path, name: &str, content: &impl Serialize) -> io::Result<()> {
    let new = dir.join(format!("{name}.new"));
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(with_checksum(&serde_json::to_string(content)?).as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, dir.join(name))?;
    File::open(dir)?.sync_all()
}

fn with_checksum(json: &str) -> String {
    format!("{:08x}\n{json}", crc32c(json.as_bytes()))
}
