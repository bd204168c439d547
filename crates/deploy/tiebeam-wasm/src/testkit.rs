//! A module for tests, written by hand.

use std::fmt::Write as _;

/// Describes a variant of the module in `testkit/counter.wat`, which says what its actor does.
#[derive(Clone, Debug, Default)]
pub struct Counter {
    /// The number that its replies contain, from 0 to 9.
    pub version: u8,
    /// It refuses a state whose count is at least this.
    pub refuses_from: Option<u32>,
    /// Whether it traps instead of counting.
    pub crashes: bool,
    /// Whether it says that no arguments fit it.
    pub refuses_args: bool,
    /// The pages of memory, of 64 KiB each, that it takes when it exports its state, and for each durable job.
    pub export_pages: u32,
    /// What it writes for each job of the durable kind `account`, and whether it then traps.
    pub durable: Option<(Vec<u8>, bool)>,
}

impl Counter {
    /// Returns the variant without faults.
    #[must_use]
    pub fn version(version: u8) -> Self {
        Self { version, ..Self::default() }
    }

    /// Returns the module in the binary format.
    ///
    /// # Panics
    /// If its text isn't valid.
    #[must_use]
    pub fn module(&self) -> Vec<u8> {
        let kinds = if self.durable.is_some() { r#""account""# } else { "" };
        let description =
            format!(r#"{{"actors":[{{"name":"Counter","version":{}}}],"durable":[{kinds}]}}"#, self.version);
        let (outcome, traps) = self.durable.clone().unwrap_or_default();
        let escaped = |bytes: &[u8]| {
            bytes.iter().fold(String::new(), |mut text, byte| {
                let _ = write!(text, "\\{byte:02x}");
                text
            })
        };

        let values = [
            ("VERSION", self.version.to_string()),
            ("REFUSES_FROM", self.refuses_from.unwrap_or(u32::MAX).to_string()),
            ("CRASHES", u8::from(self.crashes).to_string()),
            ("EXPORT_PAGES", self.export_pages.to_string()),
            ("REFUSES_ARGS", u8::from(self.refuses_args).to_string()),
            ("JOB_TRAPS", u8::from(traps).to_string()),
            ("DESCRIPTION_LENGTH", description.len().to_string()),
            ("DESCRIPTION", escaped(description.as_bytes())),
            ("OUTCOME_LENGTH", outcome.len().to_string()),
            ("OUTCOME", escaped(&outcome)),
        ];

        let text = include_str!("testkit/counter.wat").to_owned();
        module(&values.iter().fold(text, |text, (name, value)| text.replace(&format!("@{name}@"), value)))
    }
}

/// Translates a module from the text format.
///
/// # Panics
/// If the text isn't valid.
#[must_use]
pub fn module(text: &str) -> Vec<u8> {
    wat::parse_str(text).expect("the module of a test is valid text")
}
