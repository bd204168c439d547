//! The programs, images and models that the nodes of `tiebeam dev` may run.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use tiebeam_api::deployment::Memory;
use tiebeam_node::toml::{self, Table};
use tiebeam_node::{ModelsSection, Section as _, ServicesSection};

/// The port at which the first core offers exposed deployments.
const LISTENER_PORT: u16 = 4080;

/// The examples of the guide, as a user copies them and as the repository has them.
const EXAMPLE_PROGRAMS: [&str; 2] = ["python3 greeter.py", "python3 configs/services/*"];
/// A node without the feature `docker` refuses a configuration that allows an image.
const EXAMPLE_IMAGES: &[&str] = if cfg!(feature = "docker") { &["python:3.13-alpine"] } else { &[] };

/// Returns the section `[services]`, which allows the examples, `programs` and `images`. Without `edges` it is for cores.
pub(super) fn section(programs: &[String], images: &[String], edges: usize) -> Result<String> {
    let mut section = ServicesSection::default();
    section.on_core = edges == 0;
    // A user's program with fewer features may take the place of an edge.
    section.required = false;
    section.allow_files = true;
    section.allow_nodes = true;
    section.allow_programs = EXAMPLE_PROGRAMS.map(str::to_owned).iter().chain(programs).cloned().collect();
    section.allow_images = EXAMPLE_IMAGES.iter().map(ToString::to_string).chain(images.iter().cloned()).collect();

    section.check().map_err(|error| {
        let option = if error.key.ends_with("images") { "--allow-image" } else { "--allow-program" };
        anyhow!("{option} {:?} can't be used: {}", error.value, error.reason)
    })?;

    let mut table = Table::try_from(section)?;
    // Its default depends on the program, and a user's program may take the place of an edge.
    table.remove("allow_modules");
    // `with_listener` sets them.
    table.remove("listen");
    table.remove("listen_tcp");
    Ok(toml::to_string(&Table::from_iter([("services".to_owned(), table.into())]))? + "\n")
}

/// Returns the address of the listener for services. If another program has its usual port, it gets a free one.
pub(super) fn listener_address(host: IpAddr) -> SocketAddr {
    let usual = SocketAddr::new(host, LISTENER_PORT);
    let free = TcpListener::bind([usual, SocketAddr::new(host, 0)].as_slice());
    free.and_then(|listener| listener.local_addr()).unwrap_or(usual)
}

/// Adds a listener to `sections`, which are empty or begin with `[services]`.
pub(super) fn with_listener(sections: &str, address: SocketAddr) -> String {
    let rest = sections.trim_start_matches("[services]\n");
    format!("[services]\nlisten = \"{address}\"\nlisten_tcp = \"{}\"\n{rest}", address.ip())
}

/// Returns the section `[models]`, unless it has only defaults.
pub(super) fn models(onnx_runtime: Option<&Path>, memory: Option<&str>) -> Result<String> {
    let mut section = ModelsSection::default();
    if let Some(file) = onnx_runtime {
        section.onnx_runtime =
            file.canonicalize().with_context(|| format!("--onnx-runtime {} can't be used", file.display()))?;
    }
    if let Some(size) = memory {
        let memory = serde_json::from_value::<Memory>(size.into());
        section.memory_bytes = memory.with_context(|| format!("--model-memory {size:?} can't be used"))?.bytes;
    }
    if section == ModelsSection::default() {
        return Ok(String::new());
    }
    Ok(toml::to_string(&Table::from_iter([("models".to_owned(), Table::try_from(section)?.into())]))? + "\n")
}

#[cfg(test)]
mod tests {
    use tiebeam_node::Config;

    use super::*;

    /// Fails if `tiebeam-lite dev` couldn't start.
    #[test]
    fn section_without_options_is_valid_with_any_features() {
        let text = section(&[], &[], 2).unwrap();
        let services = toml::from_str::<Config>(&text).unwrap().services;
        services.check().unwrap();
        assert!(!services.required);
    }

    #[test]
    fn listener_is_added_whether_the_core_runs_instances_or_not() {
        for sections in [String::new(), section(&[], &[], 0).unwrap()] {
            let text = with_listener(&sections, "127.0.0.9:4080".parse().unwrap());
            let services = toml::from_str::<Config>(&text).unwrap().services;
            assert_eq!([services.listen.as_str(), services.listen_tcp.as_str()], ["127.0.0.9:4080", "127.0.0.9"]);
            assert_eq!(services.configures_instances(), !sections.is_empty());
        }
    }

    #[cfg(feature = "docker")]
    #[test]
    fn section_allows_the_examples_and_the_options_and_a_bad_option_is_named() {
        let text = section(&["node \"a\\b\".js".to_owned()], &["nginx:*".to_owned()], 0).unwrap();
        let services = toml::from_str::<Config>(&text).unwrap().services;
        assert_eq!(services.allow_programs, ["python3 greeter.py", "python3 configs/services/*", "node \"a\\b\".js"]);
        assert_eq!(services.allow_images, ["python:3.13-alpine", "nginx:*"]);
        assert!(services.on_core);
        let error = section(&[], &["*/nginx".to_owned()], 2).unwrap_err().to_string();
        assert_eq!(error, "--allow-image \"*/nginx\" can't be used: only the end of a word may be *");
    }
}
