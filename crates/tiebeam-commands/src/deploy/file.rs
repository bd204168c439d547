//! Reads the file of a deployment.

use std::path::Path;

use anyhow::Result;
use tiebeam_api::deployment::DeploymentSpec;

use crate::spec_file;

/// Reads and checks a file, or standard input for `-`.
pub(super) fn read(path: &Path) -> Result<DeploymentSpec> {
    spec_file::read(path, "deployment", parse)
}

fn parse(bytes: &[u8]) -> Result<DeploymentSpec> {
    Ok(DeploymentSpec::from_json(&spec_file::json(bytes)?)?)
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
