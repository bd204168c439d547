use std::io;
use std::path::{Component, Path, PathBuf};

/// These change without the program, and a local cluster has private keys.
const ALWAYS: [&str; 2] = [".git", ".tiebeam"];

/// The files and directories that an archive leaves out, beside `.git` and `.tiebeam`.
#[derive(Clone, Debug, Default)]
pub struct Excludes(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Name(String),
    Prefix(String),
    Suffix(String),
    Path(PathBuf),
}

impl Excludes {
    /// Adds a pattern that means what it does in `.gitignore`: `NAME`, `PREFIX*` or `*SUFFIX` at any depth, or a path
    /// from the root.
    ///
    /// # Errors
    /// Refuses other patterns, which would otherwise leave nothing out.
    pub fn add(&mut self, pattern: &str) -> io::Result<()> {
        let trimmed = pattern.trim_end_matches('/');
        let trimmed = trimmed.strip_prefix("**/").filter(|name| !name.contains('/')).unwrap_or(trimmed);
        let (text, rule) = if trimmed.contains('/') {
            let path = trimmed.trim_start_matches("./").trim_start_matches('/');
            (path, Rule::Path(path.into()))
        } else if let Some(suffix) = trimmed.strip_prefix('*') {
            (suffix, Rule::Suffix(suffix.to_owned()))
        } else if let Some(prefix) = trimmed.strip_suffix('*') {
            (prefix, Rule::Prefix(prefix.to_owned()))
        } else {
            (trimmed, Rule::Name(trimmed.to_owned()))
        };

        let is_inside =
            !text.contains('/') || Path::new(text).components().all(|part| matches!(part, Component::Normal(_)));
        if text.is_empty() || text.contains(['*', '?', '[', '!']) || !is_inside {
            return Err(io::Error::other(format!(
                "{pattern:?} is no name, PREFIX*, *SUFFIX or path within the directory"
            )));
        }

        self.0.push(rule);
        Ok(())
    }

    /// Adds one path, relative to the root of the archive.
    pub fn add_path(&mut self, path: &Path) {
        self.0.push(Rule::Path(path.to_owned()));
    }

    pub(crate) fn contains(&self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let matches = |rule: &Rule| match rule {
            Rule::Name(excluded) => name == *excluded,
            Rule::Prefix(prefix) => name.starts_with(prefix.as_str()),
            Rule::Suffix(suffix) => name.ends_with(suffix.as_str()),
            Rule::Path(excluded) => path == excluded.as_path(),
        };
        ALWAYS.contains(&name.as_str()) || self.0.iter().any(matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_at_any_depth_and_paths_only_from_the_root() {
        let mut excludes = Excludes::default();
        for pattern in [".env*", "**/cache", "*.log", "/tests/"] {
            excludes.add(pattern).unwrap();
        }
        let contains = |path: &str| excludes.contains(Path::new(path));
        assert_eq!(["a/.env.local", "a/cache", "a/b.log", "tests"].map(contains), [true; 4]);
        assert_eq!(["a.env", "b.logs", "a/tests"].map(contains), [false; 3]);
        for pattern in ["", "*", "a*b", "**/a/b", "../a", "!a"] {
            assert!(excludes.add(pattern).is_err(), "{pattern}");
        }
    }
}
