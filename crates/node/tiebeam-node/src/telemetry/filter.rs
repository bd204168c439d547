//! The log filter of the process, which can change while it runs.

use std::sync::Mutex;

use tiebeam_world::lock;
use tracing::Subscriber;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{EnvFilter, Layer, reload};

/// The length of the longest directives that a setting may add, in bytes. A longer one is refused.
const DIRECTIVES_BYTES_MAX: usize = 4096;

static LIVE: Mutex<Option<LiveFilter>> = Mutex::new(None);

/// Why the filter can't be read or changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilterError {
    #[error("it has {bytes} bytes, and the limit is {DIRECTIVES_BYTES_MAX}")]
    TooLong { bytes: usize },
    #[error(
        "{directive:?} is neither a level nor TARGET=LEVEL, as in info,tiebeam_log=debug; \
         the levels are off, error, warn, info, debug and trace"
    )]
    Invalid { directive: String },
    #[error("its program has a log filter of its own; hint: use telemetry::live_filter in its subscriber")]
    OwnFilter,
    #[error(transparent)]
    Reload(#[from] reload::Error),
}

/// Controls a filter that [`reloadable`] has made.
pub(super) struct LiveFilter {
    /// The directives with which the process has started.
    base: String,
    /// The directives of the setting. They override those for the same target.
    added: String,
    reload: Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send>,
}

/// Makes a filter of `base`, and its control.
pub(super) fn reloadable<S: Subscriber>(base: EnvFilter) -> (impl Layer<S>, LiveFilter) {
    let text = base.to_string();
    let (layer, handle) = reload::Layer::new(base);
    (layer, LiveFilter { base: text, added: String::new(), reload: Box::new(move |filter| handle.reload(filter)) })
}

impl LiveFilter {
    /// Makes this the filter that the setting changes.
    pub(super) fn activate(self) {
        *lock(&LIVE) = Some(self);
    }

    /// Adds a directive to those with which the process has started.
    pub(super) fn extend_base(&mut self, directive: &str) {
        self.base = format!("{},{directive}", self.base);
        // An error means that the subscriber was dropped.
        let _ = (self.reload)(self.with(&self.added));
    }

    fn with(&self, added: &str) -> EnvFilter {
        let directives = self.base.split(',').chain(added.split(',')).map(str::trim).filter(|one| !one.is_empty());
        EnvFilter::new(directives.collect::<Vec<_>>().join(","))
    }
}

/// Checks the directives of a setting: `LEVEL` or `TARGET=LEVEL`, separated by commas.
///
/// `EnvFilter` accepts more. But it would take a misspelt level for a target, and compile patterns of any size.
pub(crate) fn check(directives: &str) -> Result<(), FilterError> {
    if directives.len() > DIRECTIVES_BYTES_MAX {
        return Err(FilterError::TooLong { bytes: directives.len() });
    }

    let is_level = |text: &str| text.starts_with(char::is_alphabetic) && text.parse::<LevelFilter>().is_ok();
    let is_in_target = |char: char| char.is_ascii_alphanumeric() || matches!(char, '_' | ':' | '.' | '-');
    let is_valid = |directive: &&str| match directive.split_once('=') {
        Some((target, level)) => !target.is_empty() && target.chars().all(is_in_target) && is_level(level),
        None => directive.is_empty() || is_level(directive),
    };
    match directives.split(',').map(str::trim).find(|directive| !is_valid(directive)) {
        Some(invalid) => Err(FilterError::Invalid { directive: invalid.to_owned() }),
        None => Ok(()),
    }
}

/// Returns a warning about valid directives of [`EnvFilter`] that may hold a misspelt level.
pub(super) fn doubt(directives: &str) -> Option<String> {
    let is_target = |word: &&str| !word.contains(['=', '[', ']']) && word.parse::<LevelFilter>().is_err();
    let word = directives.split(',').map(str::trim).find(is_target)?;
    Some(format!("{word:?} is not a level, so it is taken as a target; hint: write a level, or {word}=trace"))
}

/// Replaces the directives of the setting. Returns whether they have changed.
pub(crate) fn set(directives: &str) -> Result<bool, FilterError> {
    check(directives)?;
    let mut live = lock(&LIVE);
    let Some(live) = live.as_mut() else {
        return if directives.is_empty() { Ok(false) } else { Err(FilterError::OwnFilter) };
    };
    if live.added == directives {
        return Ok(false);
    }
    // This also makes `tracing` forget which call sites were disabled.
    (live.reload)(live.with(directives))?;
    directives.clone_into(&mut live.added);
    Ok(true)
}

/// Returns the filter that is in effect.
pub(crate) fn current() -> Result<String, FilterError> {
    lock(&LIVE).as_ref().map(|live| live.with(&live.added).to_string()).ok_or(FilterError::OwnFilter)
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::Registry;

    use super::*;

    #[test]
    fn only_levels_and_targets_with_levels_are_accepted() {
        let longest = format!("{}=off", "a".repeat(DIRECTIVES_BYTES_MAX - 4));
        for valid in ["", "debug", "WARN", "info, tiebeam_log::group=debug,", &longest] {
            assert_eq!(check(valid).map_err(|error| error.to_string()), Ok(()), "{valid}");
        }
        for invalid in ["dbug", "shop", "shop=", "=info", "shop=loud", "a b=info", "a[b]=info", &format!("a{longest}")]
        {
            assert!(check(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn word_that_is_no_level_gets_a_warning() {
        assert!(doubt("shop=info,dbug").unwrap().starts_with("\"dbug\" is not a level"));
        assert_eq!(["", "DEBUG", "info,shop=debug,", "[order]"].map(doubt), [None, None, None, None]);
    }

    /// Fails if a setting for one module silences all others, or if `debug` turns on the lines of libraries.
    #[test]
    fn added_directives_override_only_their_own_targets() {
        let (_layer, live) = reloadable::<Registry>(EnvFilter::new("info,openraft=off"));
        assert_eq!(live.with("shop=debug").to_string(), "openraft=off,shop=debug,info");
        assert_eq!(live.with("debug").to_string(), "openraft=off,debug");
        assert_eq!(live.with(" openraft=info ,warn").to_string(), "openraft=info,warn");
    }
}
