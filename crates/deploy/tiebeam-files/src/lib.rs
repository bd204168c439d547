//! Packs, stores and unpacks the files that deployments bring to their nodes.
//!
//! [`pack`] turns a file or a directory into an **archive**, a tar file that is compressed with zstd. An archive
//! travels in **parts**. Its [`Manifest`] lists their hashes, and the hash of that list names the archive.
//!
//! # Contract
//!
//! - The same files give the same archive, whatever their times, owners and order on the disk.
//! - Each part is checked when it is stored and when it is read. Nothing holds a whole archive in memory.
//! - Transfers keep several requests in flight, but only one on a slow link: see [`RequestWindow`].
//! - Cores keep all keys in memory, so the [`FileStore`] puts the parts into a topic, and only their offsets into keys.
//! - Viewers may read any topic. So parts are encrypted, with a key that only nodes and administrators can read.
//! - [`unpack`] writes nothing outside of its directory, whatever the archive holds.

mod archive;
mod cipher;
mod excludes;
mod manifest;
mod part_request;
mod store;
mod window;

pub use self::archive::{pack, unpack};
pub use self::excludes::Excludes;
pub use self::manifest::{InvalidManifest, Manifest, PART_BYTES_MAX};
pub use self::part_request::{PartRequest, read_through_core};
pub use self::store::{FileStore, FilesError, StoredArchive};
pub use self::window::{PARTS_IN_FLIGHT_MAX, RequestSlot, RequestWindow};
