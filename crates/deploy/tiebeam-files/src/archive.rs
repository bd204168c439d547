//! Packs and unpacks archives. They keep names, contents, symbolic links, and whether a file is executable.

use std::cell::Cell;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Component, Path};

use tar::{Archive, Builder, Entry, EntryType, Header};

use crate::excludes::Excludes;

/// The most files, directories and links in an archive. More are refused.
const ENTRIES_MAX: u64 = 1_000_000;
/// The largest size of all files of an archive together.
const UNPACKED_BYTES_MAX: u64 = 16 * 1024 * 1024 * 1024;
/// The largest size of the headers of one entry, which the library `tar` reads into memory.
const HEADER_BYTES_MAX: u64 = 64 * 1024;

const COMPRESSION_LEVEL: i32 = 3;
const EXECUTABLE: u32 = 0o755;
const READABLE: u32 = 0o644;

/// Writes an archive with the contents of the directory at `path`, or with the one file at `path`.
///
/// # Errors
/// Names the file that can't be read, is no ordinary file, or exceeds a limit.
pub fn pack(path: &Path, excludes: &Excludes, to: &mut dyn Write) -> io::Result<()> {
    let encoder = zstd::Encoder::new(to, COMPRESSION_LEVEL)?;
    let mut packer = Packer { builder: Builder::new(encoder), totals: Totals::default() };
    let metadata = fs::metadata(path).map_err(at(path))?;
    if metadata.is_dir() {
        packer.add_contents(path, Path::new(""), excludes)?;
    } else {
        packer.add(path, Path::new(path.file_name().unwrap_or_default()), &metadata).map_err(at(path))?;
    }
    if packer.totals.entries == 0 {
        return Err(at(path)(io::Error::other("the directory is empty")));
    }
    packer.builder.into_inner()?.finish()?.flush()
}

/// Creates the directory `to` with the contents of an archive, which all users may read.
///
/// # Errors
/// Names the entry that can't be written, would lie outside of `to`, or exceeds a limit. Earlier entries stay.
pub fn unpack(archive: &mut dyn Read, to: &Path) -> io::Result<()> {
    create_dir(to).map_err(at(to))?;
    let root = to.canonicalize()?;
    let limit = Cell::new(HEADER_BYTES_MAX);
    let mut archive = Archive::new(Limited { inner: zstd::Decoder::new(archive)?, left: &limit });
    let mut totals = Totals::default();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        totals.add(entry.size())?;
        limit.set(entry.size());
        unpack_entry(&mut entry, &root, &name).map_err(at(&name))?;
        limit.set(HEADER_BYTES_MAX);
    }
    Ok(())
}

struct Packer<W: Write> {
    builder: Builder<W>,
    totals: Totals,
}

impl<W: Write> Packer<W> {
    fn add_contents(&mut self, dir: &Path, prefix: &Path, excludes: &Excludes) -> io::Result<()> {
        let entries = fs::read_dir(dir).map_err(at(dir))?;
        let mut names = entries.map(|entry| entry.map(|entry| entry.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.retain(|name| !excludes.contains(&prefix.join(name)));
        names.sort();
        for name in names {
            let path = dir.join(&name);
            let name = prefix.join(name);
            let metadata = fs::symlink_metadata(&path).map_err(at(&path))?;
            self.add(&path, &name, &metadata).map_err(at(&path))?;
            if metadata.is_dir() {
                self.add_contents(&path, &name, excludes)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, path: &Path, name: &Path, metadata: &Metadata) -> io::Result<()> {
        let size = if metadata.is_file() { metadata.len() } else { 0 };
        self.totals.add(size)?;

        let mut header = Header::new_gnu();
        header.set_size(size);
        header.set_mode(plain_mode(metadata.permissions().mode()));

        if metadata.is_dir() {
            header.set_entry_type(EntryType::Directory);
            self.builder.append_data(&mut header, name, io::empty())
        } else if metadata.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            let target = fs::read_link(path)?;
            if leaves_archive(name, &target) {
                return Err(io::Error::other("the link leaves the directory; hint: copy its target, or exclude it"));
            }
            self.builder.append_link(&mut header, name, target)
        } else if metadata.is_file() {
            header.set_entry_type(EntryType::Regular);
            let mut content = File::open(path)?.take(size);
            self.builder.append_data(&mut header, name, &mut content)?;
            if content.limit() > 0 || content.get_ref().metadata()?.modified()? != metadata.modified()? {
                return Err(io::Error::other("it has changed while it was read"));
            }
            Ok(())
        } else {
            Err(unsupported())
        }
    }
}

/// An absolute link may work on the node, as that of a virtual environment to its Python does. Such a relative one
/// can't.
fn leaves_archive(link: &Path, target: &Path) -> bool {
    let steps = target.components().filter(|step| *step != Component::CurDir);
    steps.take_while(|step| *step == Component::ParentDir).count() >= link.components().count()
}

fn unpack_entry(entry: &mut Entry<'_, impl Read>, root: &Path, name: &Path) -> io::Result<()> {
    let mut path = root.to_owned();
    for component in name.components() {
        match component {
            Component::Normal(part) => path.push(part),
            Component::CurDir => {}
            _ => return Err(io::Error::other("it lies outside of the archive")),
        }
    }

    let Some(parent) = path.parent().filter(|_| path != root) else { return Ok(()) };
    if parent.canonicalize()? != parent {
        return Err(io::Error::other("it lies behind a symbolic link"));
    }

    // Each of these fails if the path exists, so none follows a link of an earlier entry.
    match entry.header().entry_type() {
        EntryType::Directory => create_dir(&path),
        EntryType::Symlink => symlink(entry.link_name()?.ok_or_else(unsupported)?, &path),
        EntryType::Regular => {
            let mut file = File::create_new(&path)?;
            if io::copy(entry, &mut file)? < entry.size() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            file.set_permissions(Permissions::from_mode(plain_mode(entry.header().mode()?)))
        }
        _ => Err(unsupported()),
    }
}

fn create_dir(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(EXECUTABLE))
}

/// Keeps only whether the owner may execute, as git does. The rest depends on the umask, or is as dangerous as setuid.
const fn plain_mode(mode: u32) -> u32 {
    if mode & 0o100 == 0 { READABLE } else { EXECUTABLE }
}

fn unsupported() -> io::Error {
    io::Error::other("expected a file, a directory or a symbolic link")
}

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{path:?}: {error}"))
}

/// Applies the same limits to packing and unpacking.
#[derive(Default)]
struct Totals {
    entries: u64,
    bytes: u64,
}

impl Totals {
    fn add(&mut self, bytes: u64) -> io::Result<()> {
        self.entries += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        if self.entries > ENTRIES_MAX || self.bytes > UNPACKED_BYTES_MAX {
            let gibibytes = UNPACKED_BYTES_MAX >> 30;
            return Err(io::Error::other(format!(
                "expected at most {ENTRIES_MAX} files with {gibibytes} GiB together"
            )));
        }
        Ok(())
    }
}

/// A reader whose limit can be set while an [`Archive`] owns it.
struct Limited<'a, R> {
    inner: R,
    left: &'a Cell<u64>,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        let left = self.left.get().checked_sub(count as u64);
        self.left.set(left.ok_or_else(|| io::Error::other("a header of the archive is too large"))?);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(path: &Path) -> io::Result<Vec<u8>> {
        let mut archive = Vec::new();
        pack(path, &Excludes::default(), &mut archive)?;
        Ok(archive)
    }

    fn write(path: &Path, text: &str, mode: u32) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    /// Unpacks entries with these types, names and sizes, and returns the error. Links point to `..`.
    fn refusal(entries: &[(EntryType, &str, u64)]) -> String {
        let mut tar = Vec::new();
        for (kind, name, size) in entries {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            header.set_link_name("..").unwrap();
            header.set_mode(READABLE);
            header.set_size(*size);
            header.set_cksum();
            tar.extend_from_slice(header.as_bytes());
        }
        tar.resize(200_000, 0);
        let archive = zstd::encode_all(tar.as_slice(), 1).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let error = unpack(&mut archive.as_slice(), &dir.path().join("to")).unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing lies beside the directory");
        error.to_string()
    }

    #[test]
    fn directory_keeps_its_names_links_and_executables_and_its_copy_gives_the_same_archive() {
        let dir = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| dir.path().join(name));
        let long = format!("ä b/{}", "c".repeat(200));
        let text = "text".repeat(50_000);
        write(&from.join(&long), &text, 0o600);
        write(&from.join("run"), "", 0o4700);
        write(&from.join(".git/HEAD"), "", 0o644);
        fs::create_dir(from.join("empty")).unwrap();
        symlink(&long, from.join("link")).unwrap();
        File::open(from.join("run")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();

        let archive = packed(&from).unwrap();
        unpack(&mut archive.as_slice(), &to).unwrap();
        let mode = |name: &str| Some(fs::metadata(to.join(name)).ok()?.permissions().mode() & 0o7777);
        assert_eq!(["run", "link", "empty", ".git"].map(mode), [Some(0o755), Some(0o644), Some(0o755), None]);
        assert_eq!(fs::read_link(to.join("link")).unwrap(), Path::new(&long));
        assert_eq!(fs::read_to_string(to.join("link")).unwrap(), text);
        assert_eq!(packed(&to).unwrap(), archive);
    }

    #[test]
    fn file_is_packed_like_a_directory_that_holds_only_it() {
        let dir = tempfile::tempdir().unwrap();
        assert!(packed(dir.path()).unwrap_err().to_string().ends_with("the directory is empty"));
        write(&dir.path().join("shop"), "code", 0o755);
        assert_eq!(packed(&dir.path().join("shop")).unwrap(), packed(dir.path()).unwrap());
    }

    #[test]
    fn relative_link_out_of_the_directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("app")).unwrap();
        symlink("../shared", dir.path().join("app/link")).unwrap();
        packed(dir.path()).unwrap();
        assert!(packed(&dir.path().join("app")).unwrap_err().to_string().contains("link\": the link leaves"));
    }

    #[test]
    fn entries_that_leave_the_directory_are_refused() {
        let link = (EntryType::Symlink, "up", 0);
        assert_eq!(refusal(&[(EntryType::Regular, "../a", 0)]), "\"../a\": it lies outside of the archive");
        assert_eq!(refusal(&[link, (EntryType::Regular, "up/a", 0)]), "\"up/a\": it lies behind a symbolic link");
        assert!(refusal(&[link, (EntryType::Directory, "up", 0)]).contains("exists"));
        assert_eq!(refusal(&[(EntryType::Link, "a", 0)]), format!("\"a\": {}", unsupported()));
    }

    #[test]
    fn entries_that_are_too_large_or_cut_off_are_refused() {
        assert!(refusal(&[(EntryType::Regular, "a", UNPACKED_BYTES_MAX + 1)]).ends_with("16 GiB together"));
        assert_eq!(refusal(&[(EntryType::GNULongName, "a", 100_000)]), "a header of the archive is too large");
        assert_eq!(refusal(&[(EntryType::Regular, "a", 300_000)]), "\"a\": unexpected end of file");
    }
}
