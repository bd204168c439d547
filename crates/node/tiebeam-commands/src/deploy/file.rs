//! Reads the file of a deployment, and the module or the files that it names.

pub(crate) mod upload;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tiebeam_api::deployment::{ServiceSpec, check_module};
use tiebeam_files::Excludes;

use self::upload::{Archive, Uploads};
use crate::spec_file;

const MODULE: [&str; 2] = ["module", "file"];
const FILES: [&str; 2] = ["files", "path"];

/// Reads and checks a file, or standard input for `-`. Also returns what `module.file` or `files.path` names.
pub(super) fn read(path: &Path) -> Result<(ServiceSpec, Uploads)> {
    spec_file::read(path, "deployment", |bytes| parse(bytes, path))
}

/// Returns the path of the module that a file names.
pub(super) fn module_of(path: &Path) -> Result<PathBuf> {
    let module =
        |bytes: &[u8]| take_path(&mut spec_file::json(bytes)?, MODULE, path)?.context("it has no key module.file");
    spec_file::read(path, "deployment of a module", module)
}

fn parse(bytes: &[u8], path: &Path) -> Result<(ServiceSpec, Uploads)> {
    pack(spec_file::json(bytes)?, path)
}

/// Replaces `module.file` and `files.path`, which are relative to the file at `path`, with the hashes of their content.
pub(crate) fn pack(mut json: Value, path: &Path) -> Result<(ServiceSpec, Uploads)> {
    let module = take_path(&mut json, MODULE, path)?.map(|file| read_module(&file)).transpose()?;
    if let Some(module) = &module {
        json["module"]["sha256"] = hex::encode(Sha256::digest(module)).into();
    }
    let mut archive = None;
    if let Some(files) = take_path(&mut json, FILES, path)? {
        let excludes = take_excludes(&mut json["files"], &files, path).context("files.exclude")?;
        // Packing may take a while, so mistakes in the other keys are reported first.
        json["files"]["sha256"] = "0".repeat(64).into();
        ServiceSpec::from_json(&json)?;
        let packed = archive.insert(Archive::pack(&files, &excludes).context("files.path")?);
        json["files"]["sha256"] = packed.manifest.sha256().into();
    }
    Ok((ServiceSpec::from_json(&json)?, Uploads { module, archive }))
}

/// Removes a key that only the command knows. Its value is relative to the deployment's file.
fn take_path(json: &mut Value, [table, key]: [&str; 2], path: &Path) -> Result<Option<PathBuf>> {
    let Some(keys) = json.get_mut(table).and_then(Value::as_object_mut) else { return Ok(None) };
    let Some(file) = keys.remove(key) else { return Ok(None) };
    ensure!(!keys.contains_key("sha256"), "{table}.sha256: it follows from {table}.{key}; remove one of them");
    let file =
        file.as_str().filter(|file| !file.is_empty()).with_context(|| format!("{table}.{key}: expected a path"))?;
    Ok(Some(path.parent().unwrap_or(path).join(file)))
}

/// Removes `files.exclude`. The deployment's own file is left out too, or a new `count` would make a new version.
fn take_excludes(table: &mut Value, files: &Path, path: &Path) -> Result<Excludes> {
    let mut excludes = Excludes::default();
    if let Some(patterns) = table.as_object_mut().and_then(|keys| keys.remove("exclude")) {
        ensure!(!files.is_file(), "it has no effect, because files.path is no directory");
        for pattern in serde_json::from_value::<Vec<String>>(patterns)? {
            excludes.add(&pattern)?;
        }
    }
    if let (Ok(files), Ok(path)) = (files.canonicalize(), path.canonicalize())
        && let Ok(own) = path.strip_prefix(files)
    {
        excludes.add_path(own);
    }
    Ok(excludes)
}

fn read_module(file: &Path) -> Result<Bytes> {
    let bytes = std::fs::read(file).with_context(|| format!("module.file: {} can't be read", file.display()))?;
    check_module(&bytes).map_err(|reason| anyhow!("module.file: {} can't be used: {reason}", file.display()))?;
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Result<ServiceSpec> {
        Ok(super::parse(bytes, Path::new("-"))?.0)
    }

    const FILE: &str = "name = \"resize\"\n[program]\ncommand = [\"python3\"]\n";

    #[test]
    fn files_as_people_save_them_are_read_like_clean_ones() {
        let clean = parse(FILE.as_bytes()).unwrap();
        let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [windows.into_bytes(), utf16, serde_json::to_vec_pretty(&clean).unwrap()] {
            assert_eq!(parse(&bytes).unwrap(), clean);
        }
    }

    #[test]
    fn errors_name_the_line_or_the_key() {
        let error = |text: &str| parse(text.as_bytes()).unwrap_err().to_string();
        assert_eq!(error(" \n"), "it is empty");
        assert!(error("name = \"a\"\ncount = three\n").starts_with("line 2, column 9: "));
        assert!(
            error(&format!("{FILE}protocl = \"http\""))
                .contains("program.protocl: unknown key; did you mean protocol?")
        );
        assert_eq!(error(&format!("{FILE}[resources]\ncpu = inf")), "inf is not a finite number");
    }

    #[test]
    fn hash_of_a_directory_ignores_excluded_files_and_the_deployment_itself() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("{FILE}[files]\npath = '.'\nexclude = ['.env']");
        let hash_with = |name: &str| {
            std::fs::write(dir.path().join(name), name).unwrap();
            super::parse(text.as_bytes(), &dir.path().join("a.toml")).unwrap().0.files.unwrap().sha256
        };
        let first = hash_with("main.py");
        assert_eq!([".env", "a.toml", "b.py"].map(|name| hash_with(name) == first), [true, true, false]);
    }

    #[test]
    fn examples_of_the_reference_are_valid() {
        let page = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/reference/deployments.md"));
        let blocks = page.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next());
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("counter.wasm"), b"\0asm\x01\0\0\0").unwrap();
        let name = |block: &str| super::parse(block.as_bytes(), &dir.path().join("a.toml")).unwrap().0.base.name;
        assert_eq!(
            blocks.map(name).collect::<Vec<_>>(),
            ["resize", "web", "cart", "counter", "shop", "redis", "packer", "resizers"]
        );
    }
}
