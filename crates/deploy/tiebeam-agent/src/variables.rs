//! The variables that an instance gets: those of its spec, its secrets, and those that describe it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tiebeam_cluster::Fence;
use tiebeam_kv::settings::{Settings, SettingsError};
use tiebeam_secrets::{DEPLOYED_SECRETS, Secret};
use tiebeam_world::{lock, sleep, timeout};

use crate::error::{PrepareError, UnsetVariable};
use crate::instance::Instance;

/// How long a restart waits for the current value of a secret before it takes the one that it knows.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

const WARN_AFTER: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Texts and numbers by name. It has no `Debug`, because it holds secrets.
pub(crate) struct Variables(BTreeMap<String, Value>);

impl Variables {
    /// Reads the secrets. Waits for the cores if the instance has never read them.
    pub(crate) async fn read(instance: &Instance) -> Result<Self, PrepareError> {
        let running = instance.running();
        let context = &instance.host.context;
        let assignment = &running.assignment;
        let settings = Settings::new(context.kv.clone(), &*context.name);

        let mut all: BTreeMap<_, Value> =
            instance.spec.env.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
        for (name, path) in &instance.spec.secrets {
            let known = lock(&instance.secrets).get(name).cloned();
            let mut read = Box::pin(read_secret(&settings, path, known));
            let secret = match timeout(WARN_AFTER, &mut read).await {
                Ok(secret) => secret,
                Err(_) => {
                    tracing::warn!(
                        %instance,
                        path = path.as_str(),
                        "instance can't start until a core gives it a secret"
                    );
                    instance.log(&format!("tiebeam: instance waits for the cores to read its secret {name}"));
                    read.await
                }
            };
            let secret = secret.map_err(|error| PrepareError::Secret { name: name.clone(), error: Box::new(error) })?;

            lock(&instance.secrets).insert(name.clone(), secret.clone());
            if instance.spec.actor.is_some() {
                DEPLOYED_SECRETS.add(&secret);
            }
            all.insert(name.clone(), secret.into());
        }

        if instance.spec.process.node {
            let names: Vec<&str> = instance.spec.secrets.keys().map(String::as_str).collect();
            all.insert("TIEBEAM_SECRETS".to_owned(), names.join(",").into());
        }
        all.insert("TIEBEAM_DEPLOYMENT".to_owned(), assignment.deployment.as_str().into());
        all.insert("TIEBEAM_INSTANCE".to_owned(), assignment.instance.into());
        all.insert("TIEBEAM_VERSION".to_owned(), assignment.version.into());
        if let Some(run) = assignment.run() {
            all.insert("TIEBEAM_RUN".to_owned(), run.into());
        }
        Ok(Self(all))
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.into());
    }

    pub(crate) fn set_fence(&mut self, fence: Fence) {
        self.0.insert("TIEBEAM_FENCE".to_owned(), fence.0.into());
    }

    pub(crate) fn environment(&self) -> impl Iterator<Item = (&str, String)> {
        self.0.iter().map(|(name, value)| (name.as_str(), text(value)))
    }

    /// Replaces each string `${NAME}` in `args` by the value of that variable. `table` has the arguments.
    pub(crate) fn substitute(&self, table: &'static str, args: &Value) -> Result<Value, UnsetVariable> {
        Ok(match args {
            Value::String(text) => match text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
                Some(name) => {
                    self.0.get(name).ok_or_else(|| UnsetVariable { table, placeholder: text.clone() })?.clone()
                }
                None => args.clone(),
            },
            Value::Array(items) => items.iter().map(|item| self.substitute(table, item)).collect::<Result<_, _>>()?,
            Value::Object(fields) => {
                let fields = fields.iter().map(|(key, value)| Ok((key.clone(), self.substitute(table, value)?)));
                Value::Object(fields.collect::<Result<_, UnsetVariable>>()?)
            }
            other => other.clone(),
        })
    }
}

pub(crate) async fn read_secret(
    settings: &Settings,
    path: &str,
    known: Option<String>,
) -> Result<String, SettingsError> {
    let read = async {
        loop {
            match settings.secret(path).await {
                Err(error) if error.is_retryable() => {
                    tracing::debug!(path, %error, "secret can't be read, retrying");
                    sleep(RETRY_PAUSE).await;
                }
                result => return result.map(Secret::into_stored),
            }
        }
    };

    match known {
        Some(known) => timeout(READ_TIMEOUT, read).await.unwrap_or_else(|_| {
            tracing::debug!(path, "no core has answered, so the restart uses the last value of the secret");
            Ok(known)
        }),
        None => read.await,
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn whole_strings_are_replaced_once_and_unknown_names_are_refused() {
        let variables = Variables([("KEY".to_owned(), json!("${N}")), ("N".to_owned(), json!(3))].into());
        let args = json!({ "key": "${KEY}", "list": ["${N}", "a ${N}", 1] });
        assert_eq!(variables.substitute("actor", &args), Ok(json!({ "key": "${N}", "list": [3, "a ${N}", 1] })));
        assert_eq!(
            variables.substitute("actor", &json!(["${M}"])).map_err(|error| error.to_string()),
            Err("actor.args has ${M}, which isn't set".to_owned())
        );
    }
}
