//! Writes the resources of a cluster as files.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Seek as _, Write};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tiebeam_api::deployment::check_name;
use tiebeam_api::operations::{GetFileSchema, GetUploadPart, ListKinds, ListResources, ListSpecs};

use super::files::KINDS_WITH_SOURCE;
use super::search::UPLOAD_SUFFIX;
use super::variables::escape;
use crate::http::Node;
use crate::output::{Output, show};
use crate::spec_file;

const SCHEMA_FILE: &str = "tiebeam.schema.json";

pub(super) fn write(
    node: &Node,
    directory: &Path,
    application: Option<&str>,
    kinds: Vec<String>,
    output: Output,
) -> Result<()> {
    let is_used = fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some());
    ensure!(!is_used, "{} isn't empty; hint: name a new directory", directory.display());

    let all = read(node, application, kinds)?;
    create(&directory.join(SCHEMA_FILE), format!("{:#}\n", node.send(GetFileSchema::new())?).as_bytes())?;

    let mut rows = Vec::new();
    for (kind, mut specs) in all {
        for (name, spec) in &mut specs {
            if KINDS_WITH_SOURCE.contains(&kind.as_str()) {
                extract_source(directory, &kind, name, spec)?;
            } else if kind == "deployments" {
                download(node, directory, name, spec)
                    .with_context(|| format!("deployment {name} can't be exported"))?;
            }
        }

        let (extension, text) = encode(&json!({ &kind: specs }));
        let file = format!("{kind}.tiebeam.{extension}");
        create(&directory.join(&file), text.as_bytes())?;
        rows.push(json!({ "file": file, "resources": specs.len() }));
    }

    // This comes last, so that an incomplete export can't prune.
    if let Some(application) = application {
        let (_, text) = encode(&json!({ "application": application }));
        create(&directory.join("tiebeam.toml"), text.as_bytes())?;
    }

    show(output, &["file", "resources"], &rows, |row| {
        [row["file"].as_str().unwrap_or_default().to_owned(), row["resources"].to_string()]
    })
}

/// Returns the specs of the kinds that have any. No kinds stand for all.
fn read(
    node: &Node,
    application: Option<&str>,
    kinds: Vec<String>,
) -> Result<BTreeMap<String, BTreeMap<String, Value>>> {
    let kinds = if kinds.is_empty() { node.send(ListKinds::new())? } else { kinds };
    for unreadable in node.send(ListResources::new().unreadable(true))? {
        ensure!(
            !kinds.contains(&unreadable.kind),
            "the export would be incomplete: {}",
            unreadable.error.unwrap_or_default()
        );
    }

    let mut all = BTreeMap::new();
    for kind in kinds {
        check_name(&kind).with_context(|| format!("{kind:?} is not a kind"))?;
        let specs = node.send(ListSpecs::new(&kind).application(application));
        let specs = specs.with_context(|| format!("{kind} can't be exported"))?;
        if !specs.is_empty() {
            all.insert(kind, specs);
        }
    }

    ensure!(!all.is_empty(), "there are no such resources, so nothing is exported");
    Ok(all)
}

/// Returns the extension and the text of a file. It is JSON if TOML can't hold a value, such as null.
pub(super) fn encode(content: &Value) -> (&'static str, String) {
    let is_exact = |text: &String| spec_file::json(text.as_bytes()).is_ok_and(|read| read == *content);
    match toml::to_string(content).ok().filter(is_exact) {
        Some(text) => ("toml", format!("#:schema ./{SCHEMA_FILE}\n\n{}", escape(&text))),
        None => ("json", escape(&format!("{content:#}\n"))),
    }
}

/// Moves the source into a file of its own, if the name suits all file systems and the text would be read back.
fn extract_source(directory: &Path, kind: &str, name: &str, spec: &mut Value) -> Result<()> {
    let source = spec["source"].as_str().unwrap_or_default();
    if check_name(name).is_err() || source.contains(['\r', '\u{feff}']) {
        return Ok(());
    }
    let extension = match spec["format"].as_str() {
        Some("avro") => "avsc",
        Some("protobuf") => "proto",
        Some(_) => "schema.json",
        None if source.trim_start().starts_with('{') => "asl.json",
        None => "asl.yaml",
    };
    let file = format!("{kind}/{name}.{extension}");
    create(&directory.join(&file), escape(source).as_bytes())?;
    replace_key(spec, "source", "file", file);
    Ok(())
}

/// Fetches the module and the files of a deployment, since another cluster doesn't know their hashes.
fn download(node: &Node, directory: &Path, name: &str, spec: &mut Value) -> Result<()> {
    check_name(name)?;

    if let Some(sha256) = spec["module"]["sha256"].as_str() {
        let file = format!("deployments/{name}.wasm");
        let mut module = Vec::new();
        fetch(node, name, sha256, &mut module)?;
        create(&directory.join(&file), &module)?;
        replace_key(&mut spec["module"], "sha256", "file", file);
    }

    if let Some(sha256) = spec["files"]["sha256"].as_str() {
        let path = format!("deployments/{name}{UPLOAD_SUFFIX}");
        let mut archive = tempfile::tempfile_in(directory)?;
        fetch(node, name, sha256, &mut archive)?;
        archive.rewind()?;
        fs::create_dir_all(directory.join("deployments"))?;
        tiebeam_files::unpack(&mut archive, &directory.join(&path))?;
        replace_key(&mut spec["files"], "sha256", "path", path);
    }
    Ok(())
}

fn fetch(node: &Node, deployment: &str, sha256: &str, to: &mut dyn Write) -> Result<()> {
    for index in 0_u32.. {
        let part = node.send(GetUploadPart::new(deployment, sha256, index))?;
        if part.is_empty() {
            break;
        }
        to.write_all(&hex::decode(part)?)?;
    }
    Ok(())
}

fn replace_key(table: &mut Value, old: &str, new: &str, value: String) {
    if let Some(keys) = table.as_object_mut() {
        keys.remove(old);
        keys.insert(new.to_owned(), value.into());
    }
}

fn create(path: &Path, content: &[u8]) -> Result<()> {
    let created = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, content));
    created.with_context(|| format!("{} can't be written", path.display()))
}
