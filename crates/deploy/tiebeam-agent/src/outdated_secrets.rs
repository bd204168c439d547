//! Finds the instances that run with the former value of a secret. The node compares, so no report has a value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tiebeam_kv::settings::{Settings, SettingsError};
use tiebeam_world::{lock, tick};

use crate::instance::Instance;
use crate::instances::Instances;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps `outdated_secrets` in the reports of the instances up to date. Never returns.
pub(crate) async fn follow(instances: Arc<Instances>) {
    let context = &instances.host.context;
    let settings = Settings::new(context.kv.clone(), &*context.name);
    loop {
        tick(CHECK_INTERVAL).await;
        let all = instances.all();
        if let Err(error) = check(&settings, &all).await {
            tracing::debug!(%error, "can't compare the secrets of instances with the stored ones");
        }
    }
}

async fn check(settings: &Settings, instances: &[Arc<Instance>]) -> Result<(), SettingsError> {
    let before: Vec<_> = instances.iter().map(|instance| lock(&instance.secrets).clone()).collect();
    let paths: BTreeSet<_> = instances.iter().flat_map(|instance| instance.spec.secrets.values()).cloned().collect();
    let stored = read(settings, paths).await?;
    for (instance, before) in instances.iter().zip(before) {
        let used = lock(&instance.secrets);
        // An instance that has started meanwhile may have newer values than `stored`.
        if *used == before {
            let names = outdated(&instance.spec.secrets, &used, &stored);
            instance.update_details(|details| details.outdated_secrets = names);
        }
    }
    Ok(())
}

/// Returns the values of the secrets that exist, by path.
async fn read(settings: &Settings, paths: BTreeSet<String>) -> Result<BTreeMap<String, String>, SettingsError> {
    let mut stored = BTreeMap::new();
    for path in paths {
        let secret = match settings.secret(&path).await {
            Err(SettingsError::MissingSecret { .. }) => continue,
            result => result?,
        };
        stored.insert(path, secret.into_stored());
    }
    Ok(stored)
}

/// Returns the variables whose `used` value isn't the one that is `stored` at their path.
fn outdated(
    paths: &BTreeMap<String, String>,
    used: &BTreeMap<String, String>,
    stored: &BTreeMap<String, String>,
) -> Vec<String> {
    let differing =
        used.iter().filter(|&(name, value)| paths.get(name).is_some_and(|path| stored.get(path) != Some(value)));
    differing.map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn only_variables_that_were_read_and_then_changed_or_removed_are_outdated() {
        let paths = map(&[("SAME", "a"), ("CHANGED", "b"), ("REMOVED", "c"), ("UNREAD", "b")]);
        let used = map(&[("SAME", "1"), ("CHANGED", "1"), ("REMOVED", "1"), ("image.login", "1")]);
        assert_eq!(outdated(&paths, &used, &map(&[("a", "1"), ("b", "2")])), ["CHANGED", "REMOVED"]);
    }
}
