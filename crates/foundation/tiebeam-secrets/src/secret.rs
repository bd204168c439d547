//! Turns the value of a setting into a secret.

use std::fmt;

use serde_json::Value;

use crate::known::READ_SECRETS;

/// A password, a token, a certificate or a key.
///
/// The node cleans a secret that it uses itself, and passes one on to a deployed program unchanged.
#[derive(Clone)]
pub struct Secret {
    stored: String,
    cleaned: String,
}

/// The setting that should hold a secret doesn't exist, or is empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct MissingSecret {
    path: String,
    is_empty: bool,
}

impl MissingSecret {
    /// Describes that there is no setting at `path`.
    #[must_use]
    pub fn new(path: &str) -> Self {
        Self { path: path.to_owned(), is_empty: false }
    }

    /// Returns whether the setting exists, and is empty. That is a mistake even if the secret is optional.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.is_empty
    }
}

impl fmt::Display for MissingSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.path;
        if self.is_empty {
            write!(f, "secret {path} is empty")?;
        } else {
            write!(f, "there is no setting {path}")?;
        }
        write!(f, "; hint: tiebeam config set {path} VALUE")
    }
}

impl Secret {
    /// Reads the value of the setting at `path`. A value that isn't a string, such as a PIN, stands for its JSON.
    /// Adds the secret to [`READ_SECRETS`].
    ///
    /// # Errors
    /// [`MissingSecret`] for null, and for a text that has only white space. A script that fails to read a secret
    /// stores such a value.
    pub fn from_setting(path: &str, value: &Value) -> Result<Self, MissingSecret> {
        let stored = match value {
            Value::String(text) => text.clone(),
            Value::Null => String::new(),
            other => other.to_string(),
        };
        let cleaned = clean(&stored);
        if cleaned.trim().is_empty() {
            return Err(MissingSecret { path: path.to_owned(), is_empty: true });
        }

        READ_SECRETS.add(&stored);
        Ok(Self { stored, cleaned })
    }

    /// Returns the secret with any blanks around it, which may belong to a password.
    #[must_use]
    pub fn into_text(self) -> String {
        self.cleaned
    }

    /// Returns each byte that was stored, for a program that may derive a key from them.
    #[must_use]
    pub fn into_stored(self) -> String {
        self.stored
    }

    /// Returns the secret without white space around it, as a header needs it.
    #[must_use]
    pub fn trimmed(&self) -> &str {
        self.cleaned.trim()
    }
}

/// Removes a byte-order mark, and ends lines with LF. A secret of one line loses its line ending. One of several lines
/// keeps its last line ending, without which OpenSSH refuses a key.
fn clean(stored: &str) -> String {
    let text = stored.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let content = text.trim_end_matches(['\r', '\n']);
    if !content.contains('\n') {
        return content.to_owned();
    }
    // A shell's `$(cat FILE)` removes the last LF of a file, but not the CR before it.
    text.trim_end_matches('\r').to_owned()
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(saved: impl Into<Value>) -> Secret {
        Secret::from_setting("bank", &saved.into()).unwrap()
    }

    #[test]
    fn empty_secret_is_refused_however_it_was_saved() {
        for saved in ["".into(), "\n".into(), "\u{feff}\r\n".into(), " \n\t\n".into(), Value::Null] {
            let error = Secret::from_setting("bank", &saved).unwrap_err();
            assert_eq!(error.to_string(), "secret bank is empty; hint: tiebeam config set bank VALUE", "{saved:?}");
        }
    }

    #[test]
    fn one_line_is_the_same_however_it_was_saved() {
        for saved in ["sesame", "sesame\n", "sesame\r", "sesame\r\n\r\n", "\u{feff}sesame", "\u{feff}sesame\r\n"] {
            assert_eq!(read(saved).into_text(), "sesame", "{saved:?}");
            assert_eq!(read(saved).into_stored(), saved);
        }
    }

    #[test]
    fn pem_keeps_its_lines_and_its_last_line_ending() {
        let pem = "-----BEGIN X-----\nAAAA\n-----END X-----\n";
        let from_windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        assert_eq!(read(pem).into_text(), pem);
        assert_eq!(read(from_windows.as_str()).into_text(), pem);
        assert_eq!(read(from_windows.trim_end_matches('\n')).into_text(), pem.trim_end());
    }

    #[test]
    fn blanks_stay_unless_they_are_trimmed() {
        assert_eq!(read(" a b \n").into_text(), " a b ");
        assert_eq!(read(" a b \n").trimmed(), "a b");
    }

    #[test]
    fn number_is_read_as_its_digits_which_debug_output_lacks() {
        assert_eq!(read(1234_u32).into_text(), "1234");
        assert_eq!(format!("{:?}", read(1234_u32)), "Secret { .. }");
    }
}
