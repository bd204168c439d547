//! Seeds: where a node finds the first other nodes.

mod addresses;
pub(crate) mod lookup;

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use tiebeam_net::input::{self, HostPort};

/// The default port on which nodes listen for each other.
pub const NODE_PORT: u16 = 4400;

/// The maximum number of addresses that one name or file may yield; the first ones in order are used.
pub const SEED_ADDRESSES_MAX: usize = 64;

/// The maximum size of a file with seeds in bytes; a larger one is refused.
pub const SEED_FILE_BYTES_MAX: u64 = 64 * 1024;

/// Specifies where to find other nodes. Written as
///
/// - `10.0.0.1:4400` or `[::1]:4400`: an address;
/// - `core.example:4400` or `dns:core.example:4400`: a DNS name with all its addresses. A headless service of
///   Kubernetes is such a name, with one address for each pod;
/// - `file:/etc/tiebeam/seeds`: a file with one address or name on each line. Empty lines and text after a `#` are
///   ignored.
///
/// The default port is [`NODE_PORT`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seed {
    /// An address.
    Address(SocketAddr),
    /// A DNS name, which is resolved periodically.
    Name {
        /// The name to resolve, without a port.
        host: String,
        /// The UDP port that is dialled at each of the name's addresses.
        port: u16,
    },
    /// A file, which is read periodically.
    File(PathBuf),
}

/// Reports that a text is not a valid [`Seed`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed:?}: {why}")]
pub struct ParseSeedError {
    /// The text that was refused.
    pub seed: String,
    /// The problem, and the expected form.
    pub why: &'static str,
}

impl Seed {
    /// Parses a seed; a missing port is `default_port`.
    ///
    /// # Errors
    /// [`ParseSeedError`] says what is wrong.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, ParseSeedError> {
        let value = input::value(text);
        let invalid = |seed: &str, why| Err(ParseSeedError { seed: seed.to_owned(), why });
        if let Some(path) = value.strip_prefix("file:") {
            return if path.is_empty() {
                invalid(value, "expected a path after file:")
            } else {
                Ok(Self::File(path.into()))
            };
        }
        if value.starts_with(['/', '.']) {
            return invalid(value, "expected HOST:PORT, or file: in front of a file's path");
        }
        match HostPort::parse(value.strip_prefix("dns:").unwrap_or(value), Some(default_port)) {
            Ok(at) if at.port() == 0 => invalid(value, "a port is a number from 1 to 65535"),
            Ok(at) => Ok(at.into()),
            Err(error) => invalid(&error.text, error.why),
        }
    }
}

impl FromStr for Seed {
    type Err = ParseSeedError;

    fn from_str(seed: &str) -> Result<Self, ParseSeedError> {
        Self::parse(seed, NODE_PORT)
    }
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name { host, port } => write!(f, "dns:{host}:{port}"),
            Self::File(path) => write!(f, "file:{}", path.display()),
        }
    }
}

impl From<SocketAddr> for Seed {
    fn from(address: SocketAddr) -> Self {
        Self::Address(address)
    }
}

impl From<HostPort> for Seed {
    fn from(at: HostPort) -> Self {
        at.address().map_or_else(|| Self::Name { host: at.host().to_owned(), port: at.port() }, Self::Address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_parsed_and_invalid_ones_are_explained() {
        let read = |text: &str| text.parse::<Seed>().map(|seed| format!("{seed}"));
        for (text, expected) in [
            ("10.0.0.1:4400", "10.0.0.1:4400"),
            ("[::1]:4400", "[::1]:4400"),
            ("core.example:4400", "dns:core.example:4400"),
            ("dns:tiebeam-core.ns.svc:4400", "dns:tiebeam-core.ns.svc:4400"),
            ("file:/etc/tiebeam/seeds", "file:/etc/tiebeam/seeds"),
            ("core", "dns:core:4400"),
            ("[fd00::7]\n", "[fd00::7]:4400"),
            ("http://core:4000/", "dns:core:4000"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(expected));
        }
        for (text, expected) in [
            ("core:0", "seed \"core:0\": a port is a number from 1 to 65535"),
            ("10.0.0.1:0", "seed \"10.0.0.1:0\": a port is a number from 1 to 65535"),
            ("core:http", "seed \"core:http\": a port is a number from 0 to 65535"),
            ("::1:4400", "seed \"::1:4400\": an IPv6 address is written in brackets, as in [::1]:4400"),
            ("file:", "seed \"file:\": expected a path after file:"),
            ("/seeds", "seed \"/seeds\": expected HOST:PORT, or file: in front of a file's path"),
        ] {
            assert_eq!(read(text).unwrap_err().to_string(), expected);
        }
    }
}
