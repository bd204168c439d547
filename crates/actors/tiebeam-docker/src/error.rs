use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// Explains why an operation on the engine failed. A child that can't start has this text as its reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DockerError {
    /// The engine didn't answer. The operation may have been done.
    #[error(
        "the Docker Engine at {} doesn't answer: {reason}; hint: check that it runs, and that this user may use it",
        socket.display()
    )]
    Unreachable {
        /// The engine's socket.
        socket: PathBuf,
        /// Why the connection failed, or that no answer came in time.
        reason: String,
    },
    /// The engine answered with an error.
    #[error("the Docker Engine can't {action}: {reason}")]
    Refused {
        /// The request, with the name of the object.
        action: String,
        /// The engine's message.
        reason: String,
    },
    /// A spec has a value that can't work.
    #[error("invalid {kind} {name:?}: {reason}")]
    Invalid {
        /// The kind of object.
        kind: ObjectKind,
        /// The name that the spec gives the object, which may itself be the invalid value.
        name: String,
        /// Which value is wrong, and why.
        reason: String,
    },
    /// The engine lacks an image, a network or a volume that a container needs.
    #[error("the Docker Engine has no {kind} {name}; hint: {}", kind.how_to_create())]
    Missing {
        /// The kind of object.
        kind: ObjectKind,
        /// The name under which the engine was asked for it.
        name: String,
    },
    /// An object of this name exists without the owner's labels. It was left alone.
    #[error("the {kind} {name} exists and doesn't belong to {owner}; hint: choose another name, or remove it")]
    NameTaken {
        /// The kind of object.
        kind: ObjectKind,
        /// The name that the other object has in the engine.
        name: String,
        /// The owner that wanted the name.
        owner: String,
    },
    /// Another child of the same [`Docker`](crate::Docker) has this name.
    #[error("the {kind} {name} is already supervised; hint: give each child its own name")]
    AlreadySupervised {
        /// The kind of object.
        kind: ObjectKind,
        /// The name that both children use.
        name: String,
    },
    /// The container doesn't run at the moment.
    #[error("the container {name} doesn't run")]
    NotRunning {
        /// The container's name in the engine, as its spec gives it.
        name: String,
    },
    /// A pull took too long, and was cancelled.
    #[error("the image {image} wasn't pulled within {timeout:?}")]
    PullTimedOut {
        /// The name of the image.
        image: String,
        /// The time that the pull had.
        timeout: Duration,
    },
    /// The login that `docker login` has stored can't be read.
    #[error("the login in {} can't be read: {reason}", config.display())]
    UnreadableLogin {
        /// The configuration file of Docker's client.
        config: PathBuf,
        /// The cause, which quotes no password.
        reason: String,
    },
}

impl DockerError {
    /// Returns whether the same operation may succeed later without anybody's help.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::NotRunning { .. } | Self::PullTimedOut { .. })
    }
}

/// A kind of object in the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ObjectKind {
    /// A container.
    Container,
    /// An image.
    Image,
    /// A network.
    Network,
    /// A named volume.
    Volume,
}

impl ObjectKind {
    const fn how_to_create(self) -> &'static str {
        match self {
            Self::Image => "build, load or pull it, or let the container pull it",
            _ => "create it, or start it as a child before the container",
        }
    }

    /// Refuses names that the engine doesn't allow. Names become parts of paths in requests.
    pub(crate) fn check_name(self, name: &str) -> Result<(), DockerError> {
        let (punctuation, bytes_max) = if self == Self::Image { ("_.-/:@", 512) } else { ("_.-", 128) };
        let is_valid = (2..=bytes_max).contains(&name.len())
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
            && !name.contains("/.");
        if is_valid {
            return Ok(());
        }
        let reason = format!(
            "a name has 2 to {bytes_max} letters, digits and characters of {punctuation:?}, \
             and begins with a letter or a digit"
        );
        Err(DockerError::Invalid { kind: self, name: name.to_owned(), reason })
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Container => "container",
            Self::Image => "image",
            Self::Network => "network",
            Self::Volume => "volume",
        })
    }
}
