//! Reads the file of a deployment, and the module that it names.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tiebeam_api::deployment::{DeploymentSpec, check_module};

use crate::spec_file;

/// Reads and checks a file, or standard input for `-`. If it has `module.file`, also returns that module.
pub(super) fn read(path: &Path) -> Result<(DeploymentSpec, Option<Bytes>)> {
    spec_file::read(path, "deployment", |bytes| parse(bytes, path))
}

/// Returns the path of the module that a file names.
pub(super) fn module_of(path: &Path) -> Result<PathBuf> {
    let module = |bytes: &[u8]| take_module(&mut spec_file::json(bytes)?, path)?.context("it has no key module.file");
    spec_file::read(path, "deployment of a module", module)
}

fn parse(bytes: &[u8], path: &Path) -> Result<(DeploymentSpec, Option<Bytes>)> {
    let mut json = spec_file::json(bytes)?;
    let module = take_module(&mut json, path)?.map(|file| read_module(&file)).transpose()?;
    if let Some(module) = &module {
        json["module"]["sha256"] = hex::encode(Sha256::digest(module)).into();
    }
    Ok((DeploymentSpec::from_json(&json)?, module))
}

/// Removes `module.file`, which only the command knows. It is relative to the deployment's file.
fn take_module(json: &mut Value, path: &Path) -> Result<Option<PathBuf>> {
    let Some(table) = json.get_mut("module").and_then(Value::as_object_mut) else { return Ok(None) };
    let Some(file) = table.remove("file") else { return Ok(None) };
    ensure!(!table.contains_key("sha256"), "module.sha256: it follows from module.file; remove one of them");
    Ok(Some(path.parent().unwrap_or(path).join(file.as_str().context("module.file: expected a path")?)))
}

fn read_module(file: &Path) -> Result<Bytes> {
    let bytes = std::fs::read(file).with_context(|| format!("module.file: {} can't be read", file.display()))?;
    check_module(&bytes).map_err(|reason| anyhow!("module.file: {} can't be used: {reason}", file.display()))?;
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Result<DeploymentSpec> {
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
    fn examples_of_the_reference_are_valid() {
        let page = include_str!("../../../../docs/reference/deployments.md");
        let blocks = page.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next());
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("counter.wasm"), b"\0asm\x01\0\0\0").unwrap();
        let name = |block: &str| super::parse(block.as_bytes(), &dir.path().join("a.toml")).unwrap().0.name;
        assert_eq!(blocks.map(name).collect::<Vec<_>>(), ["resize", "web", "cart", "counter", "resizers"]);
    }
}
