//! The rules that a model's file must follow.

use http::uri::PathAndQuery;
use serde_json::Value;

use super::spec::{ModelFiles, ModelSpec, ModelTask, OnnxSpec, ServerSpec};
use crate::deployment::TimeSpan;
use crate::deployment::check::{InvalidSpec, check_size, is_name, read, require};

/// The longest name or version of a model. It also limits each part of the name of a repository.
const NAME_BYTES_MAX: usize = 96;
/// The most replicas of a model.
const REPLICAS_MAX: u32 = 1_000;
/// The longest time span in a model's specification, such as its timeout.
const SPAN_MAX: TimeSpan = TimeSpan::from_secs(3_600);

type Checked = Result<(), InvalidSpec>;

impl ModelSpec {
    /// Reads and [checks](Self::check) a spec.
    ///
    /// # Errors
    /// Names the first key that is unknown, missing or invalid.
    pub fn from_json(json: &Value) -> Result<Self, InvalidSpec> {
        let spec: Self = read(json)?;
        spec.check().map(|()| spec)
    }

    /// Checks that each key is within its limits, and takes effect together with the others.
    ///
    /// # Errors
    /// Names the first key that doesn't.
    pub fn check(&self) -> Result<(), InvalidSpec> {
        check_size(self)?;
        check_model_name("name", &self.name)?;
        let is_version = is_name(&self.version, "-_.+:") && self.version.len() <= NAME_BYTES_MAX;
        require!(is_version, "version", "expected 1 to {NAME_BYTES_MAX} letters, digits and -_.+:");
        require!(self.memory.bytes > 0, "memory", "expected more than 0");
        check_count("replicas", self.replicas, REPLICAS_MAX)?;
        check_span("timeout", self.timeout)?;

        if let Some(fallback) = &self.fallback {
            check_model_name("fallback", fallback)?;
            require!(*fallback != self.name, "fallback", "expected another model");
        }
        if let Some(files) = &self.files {
            files.check()?;
        }

        require!(self.onnx.is_some() != self.server.is_some(), "onnx", "expected either [onnx] or [server]");
        require!(!self.placement.zones.contains(&String::new()), "placement.zones", "a zone is empty");
        self.check_env()?;
        if let Some(onnx) = &self.onnx {
            self.check_onnx(onnx)?;
        }
        if let Some(server) = &self.server {
            self.check_server(server)?;
        }
        Ok(())
    }

    fn check_env(&self) -> Checked {
        require!(self.env.is_empty() || self.server.is_some(), "env", "only a [server] gets variables");
        for (name, value) in &self.env {
            let key = format!("env.{name}");
            let is_variable = name.starts_with(|first: char| !first.is_ascii_digit())
                && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
            require!(is_variable, key, "the name of a variable has letters, digits and _, and no digit first");
            require!(!value.contains('\0'), key, "its value has a zero byte");
        }
        Ok(())
    }

    fn check_onnx(&self, onnx: &OnnxSpec) -> Checked {
        require!(self.task != ModelTask::Chat, "task", "the engine onnx can't chat; hint: use [server]");
        require!(self.files.is_some(), "files", "the engine onnx needs a folder or a repository");
        require!(is_relative_path(&onnx.file), "onnx.file", "expected a path within the model's folder");
        let has_effect = onnx.pooling.is_none() || self.task == ModelTask::Embedding;
        require!(has_effect, "onnx.pooling", "it only applies to embeddings");
        require!((8..=131_072).contains(&onnx.tokens_max), "onnx.tokens_max", "expected 8 to 131072");
        require!(onnx.threads <= 1_024, "onnx.threads", "expected 0 to 1024");
        check_count("onnx.batch.size_max", onnx.batch.size_max, 2_048)?;
        require!(onnx.batch.wait.ms <= 1_000, "onnx.batch.wait", "expected at most 1s");
        Ok(())
    }

    fn check_server(&self, server: &ServerSpec) -> Checked {
        let mentions = |variable| server.command.iter().any(|word| word.contains(variable));
        require!(server.command.first().is_some_and(|word| !word.is_empty()), "server.command", "it is empty");
        require!(mentions("${PORT}"), "server.command", "expected ${{PORT}}, at which it is to listen on 127.0.0.1");
        require!(self.files.is_some() || !mentions("${FILES}"), "files", "the command has ${{FILES}}");
        require!(self.files.is_none() || mentions("${FILES}"), "files", "the command has no ${{FILES}}");
        let lacks_files =
            self.files.as_ref().is_some_and(|files| files.repository.is_some() && files.include.is_empty());
        require!(!lacks_files, "files.include", "expected the files that the server needs");
        let is_path = server.health.starts_with('/') && server.health.parse::<PathAndQuery>().is_ok();
        require!(is_path, "server.health", "expected a path such as /health");
        check_count("server.concurrency", server.concurrency, 1_024)?;
        check_span("server.start_timeout", server.start_timeout)
    }
}

impl ModelFiles {
    fn check(&self) -> Checked {
        require!(self.folder.is_some() != self.repository.is_some(), "files", "expected either folder or repository");
        if let Some(folder) = &self.folder {
            require!(folder.starts_with('/'), "files.folder", "expected an absolute path, which is read on the nodes");
            require!(self.revision.is_none(), "files.revision", "it only applies to a repository");
            require!(self.include.is_empty(), "files.include", "it only applies to a repository");
        }
        if let Some(repository) = &self.repository {
            let is_part = |part| is_name(part, "-_.") && part.len() <= NAME_BYTES_MAX;
            let is_valid = repository.split_once('/').is_some_and(|(owner, name)| is_part(owner) && is_part(name));
            require!(is_valid, "files.repository", "expected OWNER/NAME, such as Xenova/all-MiniLM-L6-v2");
        }
        let is_revision = self.revision.as_ref().is_none_or(|revision| is_name(revision, "-_./"));
        require!(is_revision, "files.revision", "expected a branch, a tag or a commit");
        for path in &self.include {
            require!(is_relative_path(path), "files.include", "{path:?} is not a path within the repository");
        }
        Ok(())
    }
}

/// Checks the name of a model, which is the value of `key`.
///
/// # Errors
/// If no model can have it.
#[doc(hidden)]
pub fn check_model_name(key: &str, name: &str) -> Checked {
    let is_valid = is_name(name, "-_.") && name.len() <= NAME_BYTES_MAX;
    require!(is_valid, key, "expected 1 to {NAME_BYTES_MAX} letters, digits and -_. that begin with a letter or digit");
    Ok(())
}

/// Returns whether `path` names a file below a folder.
#[must_use]
#[doc(hidden)]
pub fn is_relative_path(path: &str) -> bool {
    !path.contains(char::is_control) && path.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

fn check_count(key: &str, count: u32, max: u32) -> Checked {
    require!((1..=max).contains(&count), key, "{count} is not between 1 and {max}");
    Ok(())
}

fn check_span(key: &str, span: TimeSpan) -> Checked {
    require!(span.ms > 0 && span <= SPAN_MAX, key, "{span} is not between 1ms and {SPAN_MAX}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_without_effect_and_paths_that_leave_the_folder_are_refused() {
        let refused_key = |changes: Value| {
            let files = json!({ "repository": "a/b" });
            let mut spec =
                json!({ "name": "A-1.5", "task": "embedding", "memory": "1GiB", "files": files, "onnx": {} });
            changes.as_object().unwrap().iter().for_each(|(key, value)| spec[key] = value.clone());
            ModelSpec::from_json(&spec).err().map(|error| error.key)
        };
        assert_eq!(refused_key(json!({})), None);
        let server = |command: Value| json!({ "onnx": null, "server": { "command": command } });
        for (key, changes) in [
            ("name", json!({ "name": "a/b" })),
            ("task", json!({ "task": "chat" })),
            ("replicas", json!({ "replicas": 0 })),
            ("fallback", json!({ "fallback": "A-1.5" })),
            ("env", json!({ "env": { "A": "1" } })),
            ("env.A=B", json!({ "env": { "A=B": "1" }, "onnx": null, "server": { "command": ["serve"] } })),
            ("placement.zones", json!({ "placement": { "zones": [""] } })),
            ("onnx", json!({ "onnx": null })),
            ("onnx.file", json!({ "onnx": { "file": "../a.onnx" } })),
            ("onnx.pooling", json!({ "task": "classification", "onnx": { "pooling": "cls" } })),
            ("files", json!({ "files": null })),
            ("files.folder", json!({ "files": { "folder": "models" } })),
            ("files.revision", json!({ "files": { "folder": "/models", "revision": "main" } })),
            ("files.repository", json!({ "files": { "repository": "../b" } })),
            ("files.include", json!({ "files": { "repository": "a/b", "include": ["/etc/passwd"] } })),
            ("server.command", server(json!(["serve", "${FILES}"]))),
            ("files", server(json!(["serve", "${PORT}"]))),
            ("files.include", server(json!(["serve", "${PORT}", "${FILES}"]))),
        ] {
            assert_eq!(refused_key(changes).as_deref(), Some(key));
        }
    }
}
