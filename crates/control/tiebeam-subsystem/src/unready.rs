use std::fmt;

/// The size at which a cause is cut.
const CAUSE_BYTES_MAX: usize = 300;

/// A reason why a node isn't ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unready {
    what: String,
    cause: Option<String>,
}

impl Unready {
    /// Describes what is wrong, in words that anyone who reaches the node may read.
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), cause: None }
    }

    /// Adds the error behind it. Errors of applications may contain secrets, so only callers with a role see it.
    #[must_use]
    pub fn because(self, cause: impl fmt::Display) -> Self {
        let mut cause = cause.to_string();
        cause.truncate(cause.floor_char_boundary(CAUSE_BYTES_MAX));
        Self { cause: Some(cause), ..self }
    }

    /// Returns what is wrong, without the cause.
    #[must_use]
    pub fn what(&self) -> &str {
        &self.what
    }
}

/// Writes what is wrong, and the cause.
impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        if let Some(cause) = &self.cause {
            write!(f, ": {cause}")?;
        }
        Ok(())
    }
}
