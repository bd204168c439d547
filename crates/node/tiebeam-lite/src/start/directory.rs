//! The directory of a node that `tiebeam node start` sets up.
//!
//! ```text
//! node.toml                    the configuration; written last, so a directory that has it is complete
//! node.pem, node.key, ca.pem   the node's credentials
//! ca/                          on a core, the certificate authority with its key
//! joining.key                  the node's key while it has no answer yet
//! data/                        what the node stores
//! ```

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use tiebeam_node::cluster::NODE_PORT;
use tiebeam_node::input::HostPort;
use tiebeam_node::wire::Role;
use tiebeam_node::{Config, Identity, ca};
use toml::{Table, Value};

use super::Args;

const CONFIG: &str = "node.toml";
const NEW_CONFIG: &str = "node.toml.new";
const CERTIFICATE: &str = "node.pem";
const KEY: &str = "node.key";
const TRUSTED: &str = "ca.pem";
const AUTHORITY: &str = "ca";
const JOINING_KEY: &str = "joining.key";
const DATA: &str = "data";

const PUBLIC: u32 = 0o644;
const PRIVATE: u32 = 0o600;

/// The addresses of a new node, from its command line.
pub(super) struct Options {
    pub(super) quic: SocketAddr,
    /// Where a core admits new nodes.
    join: SocketAddr,
    pub(super) advertise: Option<HostPort>,
}

impl Options {
    pub(super) fn new(args: &Args) -> Result<Self> {
        let port = args.quic.map_or(NODE_PORT, |quic| quic.port());
        let advertise = args.advertise.as_ref().map(|typed| HostPort::parse(typed, Some(port)));
        let advertise = advertise.transpose().context("--advertise is no address")?;

        // A socket of IPv4 can't send to an IPv6 address.
        let has_ipv6 = args.join.iter().chain(&advertise).any(|at| at.address().is_some_and(|at| at.is_ipv6()));
        let any = if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let quic = args.quic.unwrap_or_else(|| SocketAddr::new(any, port));

        if let Some(advertise) = &advertise {
            ensure!(
                quic.ip().is_loopback() || !is_loopback(advertise)?,
                "--advertise {advertise} means loopback here, which no other host reaches; hint: give the host's IP \
                 address, or --quic 127.0.0.1 for a cluster on this machine"
            );
        }
        ensure!((1..u16::MAX).contains(&port), "port of --quic is {port}, expected 1 to {}", u16::MAX - 1);
        Ok(Self { quic, join: SocketAddr::new(quic.ip(), port + 1), advertise })
    }
}

/// Debian maps a host's own name to 127.0.1.1.
fn is_loopback(address: &HostPort) -> Result<bool> {
    let found = address.resolve_blocking().with_context(|| format!("--advertise {address} can't be resolved"))?;
    Ok(found.iter().all(|at| at.ip().is_loopback()))
}

/// The paths of a node's files, and the steps that write them. Each step may be repeated after a crash.
pub(super) struct NodeDirectory {
    path: PathBuf,
}

impl NodeDirectory {
    pub(super) fn at(path: &Path) -> Result<Self> {
        Ok(Self { path: std::path::absolute(path).context("--dir is no path")? })
    }

    pub(super) fn config_file(&self) -> PathBuf {
        self.path.join(CONFIG)
    }

    pub(super) fn data(&self) -> PathBuf {
        self.path.join(DATA)
    }

    pub(super) fn has_node(&self) -> bool {
        self.config_file().exists()
    }

    /// Refuses a directory that was copied or renamed. Its configuration still names the files of the original.
    pub(super) fn check_paths(&self, config: &Config) -> Result<()> {
        let configured = &config.node.dir;
        let is_own = fs::canonicalize(configured).ok() == fs::canonicalize(self.data()).ok();
        let has_data = self.data().join(CONFIG).exists();

        ensure!(
            is_own || !has_data,
            "directory {} has the data of a node, but node.dir in its {CONFIG} is {}; hint: if it was copied or renamed, \
             replace the former directory in all paths of that file",
            self.path.display(),
            configured.display()
        );
        Ok(())
    }

    /// Creates the directory, and locks it. Refuses one with the data of an earlier node.
    pub(super) fn claim(&self) -> Result<File> {
        let shown = self.path.display();
        create_dir(&self.path)
            .with_context(|| format!("directory {shown} can't be made; hint: use sudo, or name another with --dir"))?;
        let lock = File::open(&self.path).with_context(|| format!("directory {shown} can't be read"))?;
        ensure!(lock.try_lock().is_ok() && !self.has_node(), "another command sets up the directory {shown}");

        // The file of that name in the data directory says whose data it is.
        ensure!(
            !self.data().join(CONFIG).exists(),
            "directory {shown} has the data of a node, but not its {CONFIG}; hint: restore that file, or empty the \
             directory to set up a new node"
        );
        Ok(lock)
    }

    /// Returns the key with which this host asks to join. All attempts use the same, so they count as one.
    pub(super) fn joining_key(&self) -> Result<String> {
        let path = self.path.join(JOINING_KEY);
        if !path.exists() {
            write(&path, &ca::new_key()?, PRIVATE)?;
        }
        fs::read_to_string(&path).with_context(|| format!("file {} can't be read", path.display()))
    }

    pub(super) fn write_credentials(&self, authority: &str, certificate: &str, key: &str) -> Result<()> {
        write(&self.path.join(TRUSTED), authority, PUBLIC)?;
        write(&self.path.join(CERTIFICATE), certificate, PUBLIC)?;
        write(&self.path.join(KEY), key, PRIVATE)
    }

    /// Returns the directory of the authority, if it has a key.
    pub(super) fn existing_authority(&self) -> Option<PathBuf> {
        Some(self.path.join(AUTHORITY)).filter(|dir| dir.join("ca.key").exists())
    }

    pub(super) fn write_authority(&self, certificate: &str, key: &str) -> Result<()> {
        let dir = self.path.join(AUTHORITY);
        create_dir(&dir).with_context(|| format!("directory {} can't be made", dir.display()))?;
        write(&dir.join("ca.pem"), certificate, PUBLIC)?;
        write(&dir.join("ca.key"), key, PRIVATE)
    }

    /// Returns the sections of the configuration that differ from node to node.
    pub(super) fn own_sections(&self, identity: &Identity, options: &Options) -> Table {
        let path = |name: &str| Value::from(self.path.join(name).display().to_string());
        let mut config = Table::new();
        let mut set = |section, key, value| set_key(&mut config, section, key, value);

        set("node", "id", Value::from(identity.node.0.cast_signed()));
        set("node", "name", Value::from(identity.name.as_str()));
        set("node", "role", Value::from(identity.role.to_string()));
        set("node", "dir", path(DATA));

        set("listen", "quic", Value::from(options.quic.to_string()));
        if let Some(advertise) = &options.advertise {
            set("listen", "advertise", Value::from(advertise.to_string()));
        }

        set("tls", "ca", path(TRUSTED));
        set("tls", "cert", path(CERTIFICATE));
        set("tls", "key", path(KEY));

        if identity.role == Role::Core {
            set("join", "authority", path(AUTHORITY));
            set("join", "listen", Value::from(options.join.to_string()));
        }
        config
    }

    /// Writes the configuration, with the remaining options of `args`. From then on the directory has a node.
    pub(super) fn commit(&self, mut config: Table, args: &Args) -> Result<()> {
        if args.temporary {
            set_key(&mut config, "node", "temporary", Value::from(true));
        }
        if let Some(zone) = &args.zone {
            set_key(&mut config, "node", "zone", Value::from(zone.as_str()));
        }
        if let Some(http) = args.http {
            set_key(&mut config, "listen", "http", Value::from(http.to_string()));
        }

        let text = format!("# Written by tiebeam node start; configs/core.toml explains every key.\n{config}");
        write(&self.path.join(NEW_CONFIG), &text, PRIVATE)?;

        let finish = || {
            if args.service {
                self.give_to_owner()?;
            }
            rename(&self.path.join(NEW_CONFIG), &self.config_file())?;
            // If it stayed, a later setup would count as a repetition, and get this node's id again.
            match fs::remove_file(self.path.join(JOINING_KEY)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            }
        };
        finish().with_context(|| format!("setup of directory {} can't be completed", self.path.display()))
    }

    /// Gives the files that root has written to the owner of the directory, as whom the service runs.
    fn give_to_owner(&self) -> io::Result<()> {
        let owner = fs::metadata(&self.path)?;
        let mut paths =
            Vec::from([NEW_CONFIG, CERTIFICATE, KEY, TRUSTED, AUTHORITY, DATA].map(|name| self.path.join(name)));
        while let Some(path) = paths.pop() {
            let Ok(metadata) = fs::symlink_metadata(&path) else { continue };
            if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    paths.push(entry?.path());
                }
            }
            lchown(&path, Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(())
    }
}

pub(super) fn set_key(config: &mut Table, section: &str, key: &str, value: Value) {
    if let Value::Table(section) = config.entry(section).or_insert_with(|| Table::new().into()) {
        section.insert(key.to_owned(), value);
    }
}

fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Writes a file durably: after a crash it is complete or missing.
fn write(path: &Path, text: &str, mode: u32) -> Result<()> {
    let part = path.with_extension("part");
    let attempt = || {
        let _ = fs::remove_file(&part);
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&part)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        rename(&part, path)
    };
    attempt().with_context(|| format!("file {} can't be written", path.display()))
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    to.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}
