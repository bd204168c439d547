//! Finds the files of an application among those of a project.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};

use super::document::Document;
use crate::output::warn;

/// The ending of the directories into which `tiebeam export` unpacks the files of deployments.
pub(super) const UPLOAD_SUFFIX: &str = ".upload";

/// Returns the named files, and those in the named directories, each once.
pub(super) fn find(paths: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let before = files.len();
        walk(path, &mut BTreeSet::new(), &mut files)?;
        let hint = "rename the files, or name each of them in the command";
        ensure!(files.len() > before, "{} has no tiebeam.toml and no *.tiebeam.toml; hint: {hint}", path.display());
    }
    let mut seen = BTreeSet::new();
    files.retain(|file| seen.insert(file.canonicalize().unwrap_or_else(|_| file.clone())));
    Ok(files)
}

fn walk(directory: &Path, visited: &mut BTreeSet<PathBuf>, files: &mut Vec<PathBuf>) -> Result<()> {
    let unreadable = || format!("{} can't be read", directory.display());
    // Symbolic links may form a cycle.
    if !visited.insert(directory.canonicalize().with_context(unreadable)?) {
        return Ok(());
    }

    let mut paths = BTreeSet::new();
    for entry in fs::read_dir(directory).with_context(unreadable)? {
        paths.insert(entry.with_context(unreadable)?.path());
    }

    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if name.starts_with('.') || name.ends_with(UPLOAD_SUFFIX) || name == "target" || name == "node_modules" {
            continue;
        }

        if path.is_dir() {
            walk(&path, visited, files)?;
        } else if [".tiebeam.toml", ".tiebeam.json"].iter().any(|ending| format!(".{name}").ends_with(ending)) {
            files.push(path);
        } else if name.ends_with(".tiebeam.yaml") || name.ends_with(".tiebeam.yml") {
            bail!("{} is YAML, but the files of an application are TOML or JSON", path.display());
        } else if name.ends_with(".toml") && seems_to_declare_resources(&path) {
            warn(&format!("{} is skipped, since its name doesn't end with .tiebeam.toml", path.display()));
        }
    }
    Ok(())
}

/// Tells a misnamed file from those of other tools: it has tables `[KIND.NAME]` of a common kind.
fn seems_to_declare_resources(path: &Path) -> bool {
    let Ok(Document { keys, .. }) = Document::read(path) else { return false };
    let kinds = [
        "topics",
        "queues",
        "schemas",
        "definitions",
        "schedules",
        "routes",
        "bridges",
        "deployments",
        "models",
        "users",
    ];
    let mut tables = kinds.iter().filter_map(|kind| keys.get(*kind)?.as_object());
    tables.any(|specs| specs.values().all(serde_json::Value::is_object))
}
