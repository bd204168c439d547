use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Mutex;
use std::time::Duration;

use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tiebeam_wire::codec::{self, DecodeError};
use tiebeam_world::lock;

use crate::ca::{self, Authority, AuthorityError};
use crate::identity::IdentityError;
use crate::{Identity, input};

/// The maximum lifetime of a token. Tokens are typed or pasted once, and unused ones may be found by others.
pub const TOKEN_TTL_MAX: Duration = Duration::from_secs(24 * 3600);
/// The maximum number of unused tokens; further ones are refused.
pub const TOKENS_MAX: usize = 1000;
/// After this number of wrong secrets a token is invalid.
const ATTEMPTS_MAX: u8 = 5;

const ID_BYTES: usize = 8;
const SECRET_BYTES: usize = 16;
const HASH_BYTES: usize = 32;
/// The codec version of a token's file.
const RECORD_VERSION: u8 = 1;
const PREFIX: &str = "tiebeam1";

/// Permits one node to join once, for a limited time. Formatted as `tiebeam1-<id>-<secret>-<hash of the authority>`
/// with hexadecimal parts.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub(super) id: [u8; ID_BYTES],
    pub(super) secret: [u8; SECRET_BYTES],
    /// SHA-256 of the authority's certificate in DER.
    pub(super) authority: [u8; HASH_BYTES],
}

impl Token {
    pub(super) fn generate(authority: &Authority) -> Result<Self, TokenError> {
        let mut token = Self { id: [0; ID_BYTES], secret: [0; SECRET_BYTES], authority: authority.hash() };
        let random = SystemRandom::new();
        random.fill(&mut token.id).and_then(|()| random.fill(&mut token.secret)).map_err(|_| TokenError::Entropy)?;
        Ok(token)
    }

    pub(super) fn from_hex(id: &str, secret: &str, authority: &str) -> Option<Self> {
        Some(Self { id: decode_hex(id)?, secret: decode_hex(secret)?, authority: decode_hex(authority)? })
    }
}

/// The only place that shows the secret.
impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}-{}-{}-{}", hex::encode(self.id), hex::encode(self.secret), hex::encode(self.authority))
    }
}

/// Omits the secret.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({})", hex::encode(self.id))
    }
}

/// Reports that a text is not a token. The error doesn't contain the text, which may be a token with a typing error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("token is not of the form {PREFIX}-<16 digits>-<32 digits>-<64 digits>, hexadecimal")]
pub struct ParseTokenError;

impl FromStr for Token {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        // A terminal may have broken the line from which it was copied.
        let text: String = input::value(text).split_whitespace().collect();
        let parts: Vec<&str> = text.split('-').take(5).collect();
        let [PREFIX, id, secret, authority] = parts[..] else { return Err(ParseTokenError) };
        Self::from_hex(id, secret, authority).ok_or(ParseTokenError)
    }
}

/// Describes why a token could not be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The lifetime is zero or too long.
    #[error("lifetime of the token is {0:?}, expected more than 0 and at most {TOKEN_TTL_MAX:?}")]
    Ttl(Duration),
    /// The identity belongs to another cluster or is invalid.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// The identity is invalid.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// There are [`TOKENS_MAX`] unused tokens.
    #[error("there are {TOKENS_MAX} unused tokens, the limit")]
    TooMany,
    /// The operating system provides no random numbers.
    #[error("operating system provides no random numbers")]
    Entropy,
}

/// Describes why a token was refused. Only for the log of this node: the client gets the same text for all causes.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenRefusal {
    #[error("token is unknown, used or expired")]
    Unknown,
    #[error("token of {0} with a wrong secret")]
    WrongSecret(Identity),
    #[error("token of {0} with a wrong secret, and that was the last attempt")]
    TooManyAttempts(Identity),
    #[error("token's file can't be read or written")]
    File,
}

/// The content of a token's file. The order of fields is part of the format.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    secret_hash: [u8; HASH_BYTES],
    identity: Identity,
    until_ms: i64,
    attempts: u8,
}

pub(super) fn decode_record(bytes: &[u8]) -> Result<Record, DecodeError> {
    codec::decode(RECORD_VERSION, bytes)
}

/// Stores the tokens of an authority, each in a file in `tokens/` beside its key. A file contains only the hash of the
/// secret.
#[derive(Debug)]
pub struct Tokens {
    dir: PathBuf,
    /// Held while a file is read and changed.
    lock: Mutex<()>,
}

impl Tokens {
    /// Returns the tokens of the authority in `dir`.
    #[must_use]
    pub fn of(dir: &Path) -> Self {
        Self { dir: dir.join("tokens"), lock: Mutex::new(()) }
    }

    /// Creates a token with which a node can get a certificate for `identity` once, within `ttl`.
    ///
    /// # Errors
    /// [`TokenError`]; then no token was created.
    pub fn create(&self, authority: &Authority, identity: Identity, ttl: Duration) -> Result<Token, TokenError> {
        if ttl.is_zero() || ttl > TOKEN_TTL_MAX {
            return Err(TokenError::Ttl(ttl));
        }
        authority.check(&identity)?;
        let now = tiebeam_world::wall_clock_ms();
        if self.remove_expired(now) >= TOKENS_MAX {
            return Err(TokenError::TooMany);
        }
        let token = Token::generate(authority)?;
        let until_ms = now.saturating_add(i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX));
        let record = Record { secret_hash: Sha256::digest(token.secret).into(), identity, until_ms, attempts: 0 };
        ca::write(&self.path(&token.id), &codec::encode(RECORD_VERSION, &record), 0o600)?;
        Ok(token)
    }

    /// Uses up a token and returns its identity. A second use fails as if the token were unknown.
    pub(super) fn use_up(&self, id: [u8; ID_BYTES], secret: [u8; SECRET_BYTES]) -> Result<Identity, TokenRefusal> {
        let _guard = lock(&self.lock);
        let path = self.path(&id);
        let bytes = std::fs::read(&path).map_err(|_| TokenRefusal::Unknown)?;
        let record = decode_record(&bytes).map_err(|_| TokenRefusal::File)?;

        let remove = || std::fs::remove_file(&path).map_err(|_| TokenRefusal::File);
        if record.until_ms <= tiebeam_world::wall_clock_ms() {
            remove()?;
            return Err(TokenRefusal::Unknown);
        }

        // The comparison takes constant time for practical purposes: both values are hashes of random bytes.
        if record.secret_hash == <[u8; HASH_BYTES]>::from(Sha256::digest(secret)) {
            // Remove the file before signing, so that only one of two servers with the same directory can use the
            // token.
            remove()?;
            return Ok(record.identity);
        }

        let attempts = record.attempts + 1;
        if attempts >= ATTEMPTS_MAX {
            remove()?;
            return Err(TokenRefusal::TooManyAttempts(record.identity));
        }
        let record = Record { attempts, ..record };
        ca::write(&path, &codec::encode(RECORD_VERSION, &record), 0o600).map_err(|_| TokenRefusal::File)?;
        Err(TokenRefusal::WrongSecret(record.identity))
    }

    fn path(&self, id: &[u8; ID_BYTES]) -> PathBuf {
        self.dir.join(format!("{}.token", hex::encode(id)))
    }

    /// Removes expired tokens. Returns how many are left.
    fn remove_expired(&self, now_ms: i64) -> usize {
        let Ok(files) = std::fs::read_dir(&self.dir) else { return 0 };
        let mut left = 0;
        for file in files.filter_map(Result::ok) {
            let record = std::fs::read(file.path()).ok().and_then(|bytes| decode_record(&bytes).ok());
            match record {
                Some(record) if record.until_ms <= now_ms => drop(std::fs::remove_file(file.path())),
                _ => left += 1,
            }
        }
        left
    }
}

fn decode_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).ok().map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{NodeId, Role};

    use super::*;

    fn bob() -> Identity {
        Identity { node: NodeId(7), name: "bob".into(), role: Role::Edge, cluster: "skies".into() }
    }

    struct Fixture {
        dir: tempfile::TempDir,
        tokens: Tokens,
        token: Token,
    }

    fn fixture() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::create(dir.path(), "skies").unwrap();
        let tokens = Tokens::of(dir.path());
        let token = tokens.create(&authority, bob(), Duration::from_secs(900)).unwrap();
        Fixture { dir, tokens, token }
    }

    #[test]
    fn token_round_trips_through_text() {
        let token = fixture().token;
        assert_eq!(token.to_string().parse(), Ok(token.clone()));
        assert_eq!(format!("\u{feff} {token}\r\n").parse(), Ok(token.clone()));
        assert_eq!(token.to_string().replacen('-', "-\n", 2).parse(), Ok(token.clone()));
        let text = token.to_string();
        for bad in
            ["", "tiebeam1---", &text[1..], &text[..text.len() - 1], &format!("{text}-00"), &text.replace('-', "_")]
        {
            assert_eq!(bad.parse::<Token>(), Err(ParseTokenError), "{bad}");
        }
        assert!(!format!("{token:?}").contains(&hex::encode(token.secret)));
    }

    #[test]
    fn token_can_be_used_only_once() {
        let Fixture { dir, tokens, token } = fixture();
        let file = std::fs::read_dir(dir.path().join("tokens")).unwrap().next().unwrap().unwrap().path();
        let bytes = std::fs::read(file).unwrap();
        assert!(!bytes.windows(SECRET_BYTES).any(|window| window == token.secret), "the file holds the secret");
        assert_eq!(tokens.use_up(token.id, token.secret).unwrap(), bob());
        assert!(matches!(tokens.use_up(token.id, token.secret), Err(TokenRefusal::Unknown)));
    }

    #[test]
    fn fifth_wrong_secret_invalidates_the_token() {
        let Fixture { dir: _dir, tokens, token } = fixture();
        for _ in 0..4 {
            assert!(matches!(tokens.use_up(token.id, [0; 16]), Err(TokenRefusal::WrongSecret(_))));
        }
        assert!(matches!(tokens.use_up(token.id, [0; 16]), Err(TokenRefusal::TooManyAttempts(_))));
        assert!(matches!(tokens.use_up(token.id, token.secret), Err(TokenRefusal::Unknown)));
    }

    #[test]
    fn expired_token_is_refused_and_removed() {
        let Fixture { dir, tokens, token } = fixture();
        let path = tokens.path(&token.id);
        let record = decode_record(&std::fs::read(&path).unwrap()).unwrap();
        std::fs::write(&path, codec::encode(RECORD_VERSION, &Record { until_ms: 0, ..record })).unwrap();
        assert!(matches!(tokens.use_up(token.id, token.secret), Err(TokenRefusal::Unknown)));
        assert!(!path.exists());
        let authority = Authority::load(dir.path()).unwrap();
        for ttl in [Duration::ZERO, TOKEN_TTL_MAX + Duration::from_secs(1)] {
            assert!(matches!(tokens.create(&authority, bob(), ttl), Err(TokenError::Ttl(_))));
        }
        let foreign = Identity { cluster: "seas".into(), ..bob() };
        assert!(tokens.create(&authority, foreign, Duration::from_secs(1)).is_err());
    }

    /// These bytes are a file format: a token must remain valid when its node is upgraded.
    #[test]
    fn bytes_of_a_record_are_golden() {
        let record = Record { secret_hash: [9; 32], identity: bob(), until_ms: 300, attempts: 1 };
        let bytes = codec::encode(RECORD_VERSION, &record);
        let expected = [&[1][..], &[9; 32], &[7, 3], b"bob", &[1, 5], b"skies", &[251, 88, 2, 1]].concat();
        assert_eq!(bytes, expected);
    }
}
