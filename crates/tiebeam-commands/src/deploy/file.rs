//! Reads the file of a deployment.

use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use tiebeam_api::deployment::DeploymentSpec;
use tiebeam_net::input;

use crate::arguments::read_file;

/// Reads and checks a file, or standard input for `-`.
pub(super) fn read(path: &Path) -> Result<DeploymentSpec> {
    let name = if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() };
    parse(&read_file(path)?).with_context(|| format!("{name} is not a valid deployment"))
}

fn parse(bytes: &[u8]) -> Result<DeploymentSpec> {
    let text = input::text(bytes)?;
    ensure!(!input::value(&text).is_empty(), "it is empty");
    let json = if input::value(&text).starts_with('{') { serde_json::from_str(&text)? } else { from_toml(&text)? };
    Ok(DeploymentSpec::from_json(&json)?)
}

fn from_toml(text: &str) -> Result<serde_json::Value> {
    let table: toml::Table = toml::from_str(text).map_err(|error| {
        // The error's own text quotes the line, which may be private.
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let (line, column) = input::position(before);
        anyhow!("line {line}, column {column}: {}", error.message().trim_end())
    })?;
    to_json(table.into())
}

/// Converts a value. Serde would turn a date into a table, and a number that JSON lacks into null.
fn to_json(value: toml::Value) -> Result<serde_json::Value> {
    Ok(match value {
        toml::Value::Datetime(date) => date.to_string().into(),
        toml::Value::Float(number) => {
            serde_json::Number::from_f64(number).with_context(|| format!("{number} is not a finite number"))?.into()
        }
        toml::Value::Array(items) => items.into_iter().map(to_json).collect::<Result<_>>()?,
        toml::Value::Table(table) => {
            table.into_iter().map(|(key, value)| Ok((key, to_json(value)?))).collect::<Result<_>>()?
        }
        other => serde_json::to_value(other)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let names: Vec<_> = blocks.map(|block| parse(block.as_bytes()).unwrap().name).collect();
        assert_eq!(names, ["resize", "web", "cart", "resizers"]);
    }
}
