//! Follows the claims of all deployments, and keeps a copy on disk for a start without cores.

use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join;
use tiebeam_deployments::{Claims, Outline, keys};
use tiebeam_kv_client::{Keys, KvError};

use super::saved_file;
use super::state::State;
use super::table::AllClaims;

/// The name of the file in the data directory. It has a line with a checksum, and then the claims as JSON.
pub const CLAIMS_FILE: &str = "service-claims";

/// How long a starting listener waits for the cores before it uses its file, which may be out of date.
const CORES_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause after the claims could not be read or saved.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Keeps the table and the file up to date. Never returns.
pub(super) async fn follow(state: Arc<State>) {
    join(follow_records(&state), maintain_file(&state)).await;
}

/// Waits until the listener has a table, for `timeout` at most.
pub(super) async fn wait_for_table(state: &State, timeout: Duration) {
    let mut tables = state.table.subscribe();
    let _ = tiebeam_world::timeout(timeout, async { tables.wait_for(Option::is_some).await.is_ok() }).await;
}

async fn follow_records(state: &State) {
    loop {
        let Err(error) = read_and_follow(state).await;
        tracing::debug!(%error, "claims of deployments can't be followed; reading them again");
        tiebeam_world::sleep(RETRY_PAUSE).await;
    }
}

async fn read_and_follow(state: &State) -> Result<Infallible, KvError> {
    let records = Keys::Prefix(keys::DEPLOYMENTS.to_owned());
    let page = state.context.kv.snapshot(&records).await?;
    state.is_restored.store(false, Ordering::Relaxed);
    let mut seen = page.revision;
    let mut all = AllClaims::new();
    for pair in page.pairs {
        apply(&mut all, &pair.key, Some(&pair.value));
    }

    loop {
        if state.table().is_none_or(|table| table.claims != all) {
            tracing::debug!(deployments = all.len(), revision = ?seen, "claims have changed, routing by the new ones");
            state.set_claims(all.clone());
        }
        let batches = state.context.kv.wait_for_changes(&records, &mut seen).await?;
        for change in batches.iter().flat_map(|batch| &batch.changes) {
            apply(&mut all, &change.key, change.value.as_deref());
        }
    }
}

/// Applies the new record of a deployment, or its deletion.
fn apply(all: &mut AllClaims, key: &str, record: Option<&[u8]>) {
    let Some(name) = key.strip_prefix(keys::DEPLOYMENTS) else { return };
    all.remove(name);
    let Some(record) = record else { return };
    // The error of serde may quote a variable of the deployment.
    let Ok(Outline { claims, .. }) = Outline::decode(record) else {
        tracing::error!(deployment = name, "record can't be read, so this node's listener doesn't offer it");
        return;
    };
    if claims != Claims::default() {
        all.insert(name.to_owned(), claims);
    }
}

async fn maintain_file(state: &State) {
    let dir = state.config.dir.clone();
    let mut saved = tiebeam_world::blocking_io(move || read(&dir)).await.inspect_err(warn_of_file).ok();
    wait_for_table(state, CORES_TIMEOUT).await;
    if let Some(claims) = saved.as_ref().filter(|claims| !claims.is_empty() && state.table().is_none()) {
        tracing::warn!("no core answers; the ingress uses the claims of its last run");
        state.is_restored.store(true, Ordering::Relaxed);
        state.set_claims(claims.clone());
    }

    let mut tables = state.table.subscribe();
    let mut is_failing = false;
    loop {
        let Some(table) = state.table().filter(|table| saved.as_ref() != Some(&table.claims)) else {
            // The sender lives as long as `state`.
            let _ = tables.changed().await;
            continue;
        };

        let dir = state.config.dir.clone();
        let claims = table.claims.clone();
        let written = tiebeam_world::blocking_io(move || write(&dir, &claims).map(|()| claims)).await;
        if let Err(error) = &written {
            if !is_failing {
                warn_of_file(error);
            }
            tiebeam_world::sleep(RETRY_PAUSE).await;
        }
        is_failing = written.is_err();
        saved = written.ok();
    }
}

fn warn_of_file(error: &io::Error) {
    tracing::warn!(file = CLAIMS_FILE, %error, "copy of the claims can't be used; a start without cores needs it");
}

fn read(dir: &Path) -> io::Result<AllClaims> {
    saved_file::read(dir, CLAIMS_FILE)
}

fn write(dir: &Path, claims: &AllClaims) -> io::Result<()> {
    saved_file::write(dir, CLAIMS_FILE, claims)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn file_matches_golden_bytes_and_a_damaged_one_is_refused() {
        let json = concat!(
            r#"{"shop":{"routes":[{"host":null,"prefix":"/a","public":true,"strip_prefix":false,"http2":false}],"#,
            r#""tcp_ports":[6379]}}"#,
        );
        let golden = format!("5adc8766\n{json}");
        let claims: AllClaims = serde_json::from_str(json).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("service-claims");
        write(dir.path(), &claims).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), golden);
        assert_eq!(read(dir.path()).unwrap(), claims);
        fs::write(&file, golden.replace("6379", "6378")).unwrap();
        assert_eq!(read(dir.path()).unwrap_err().to_string(), "file is damaged");
    }
}
