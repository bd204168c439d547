//! The style and the script that each page contains.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

pub(crate) const STYLE: &str = include_str!("dashboard.css");
const SCRIPT: &str = include_str!("dashboard.js");

/// The script of a dashboard, and what follows from it and the style.
#[derive(Clone, Debug)]
pub(crate) struct Assets {
    pub(crate) script: String,
    /// The version of style and script. An open page reloads itself when its node serves another version.
    pub(crate) build: String,
    /// The content security policy. It allows only this style and this script, so that injected markup has no effect.
    pub(crate) policy: String,
}

impl Assets {
    /// Appends the scripts of subsystems to the dashboard's own.
    pub(crate) fn new(scripts: &[&str]) -> Self {
        let script = format!("{SCRIPT}{}", scripts.concat());
        let build = hash(&format!("{STYLE}{script}"))[..12].to_owned();
        let policy = format!(
            "default-src 'none'; style-src 'sha256-{}'; script-src 'sha256-{}'; connect-src 'self'; img-src data:; \
             form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
            hash(STYLE),
            hash(&script)
        );
        Self { script, build, policy }
    }
}

pub(crate) fn hash(text: &str) -> String {
    STANDARD.encode(Sha256::digest(text))
}
