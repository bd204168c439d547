//! Sets `TIEBEAM_MANUAL`, the address at which the documentation's links to the manual begin.

use std::env;
use std::path::Path;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=Cargo.toml");
    println!("cargo::rustc-env=TIEBEAM_MANUAL={}/docs/", root_address());
}

/// Returns the address of this version's files: in the repository for a published crate, otherwise in the clone.
fn root_address() -> String {
    let repository = env!("CARGO_PKG_REPOSITORY").trim_end_matches('/');
    if !repository.is_empty() {
        return format!("{repository}/blob/v{}", env!("CARGO_PKG_VERSION"));
    }

    let package = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default();
    let root = Path::new(&package).ancestors().nth(2).unwrap_or_else(|| Path::new("/"));
    let path: String = root.as_os_str().as_encoded_bytes().iter().map(|&byte| percent_encoded(byte)).collect();
    format!("file://{path}")
}

fn percent_encoded(byte: u8) -> String {
    if byte.is_ascii_alphanumeric() || b"/-._".contains(&byte) {
        char::from(byte).to_string()
    } else {
        format!("%{byte:02X}")
    }
}
