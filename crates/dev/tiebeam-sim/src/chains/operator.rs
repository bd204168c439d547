//! The requests of an operator. Each may be sent again after an error.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::json;
use tiebeam_admin_client::ErrorKind;
use tiebeam_admin_client::api::route::RouteSpec;
use tiebeam_admin_client::api::{BackupJobStatus, RecoveryRequest};
use tiebeam_admin_client::operations::{
    ApplyRoute, CreateBackup, DeleteRoute, ListBackupJobs, RecoverCluster, RestoreBackup,
};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::queue::{Queue, QueueError, QueueOptions};
use tiebeam_topics::settings::SettingChanges;
use tiebeam_topics::{GroupError, Topics};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::client::{Client, REFUSED_ONE_IN};
use super::link::{Link, LinkKind, Reader, topic_name};
use super::{actor, definitions};
use crate::node_context::random_in;

/// A route starts one of this many workflows with an input that no retry can help.
const MALFORMED_ONE_IN: usize = 11;

const JOB_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Operates the cluster through one node.
#[derive(Clone)]
pub(super) struct Operator {
    pub(super) client: Client,
    pub(super) admin: tiebeam_admin_client::Client,
}

impl Operator {
    pub(super) const fn topics(&self) -> &Topics {
        self.client.topics()
    }

    pub(super) fn queue(&self, link: Link) -> Queue {
        self.topics().queue(&link.source(), &link.name())
    }

    pub(super) async fn create_topic(self, topic: usize) -> anyhow::Result<()> {
        self.topics().create(&topic_name(topic), 1).await?;
        Ok(())
    }

    pub(super) async fn delete_source(self, link: Link) -> anyhow::Result<()> {
        match self.topics().delete(&link.source()).await {
            Err(TopicError::NotFound(_)) => Ok(()),
            deleted => Ok(deleted?),
        }
    }

    pub(super) async fn alter_source(self, link: Link, changes: SettingChanges) -> anyhow::Result<()> {
        self.topics().update(&link.source()).settings(changes).await?;
        Ok(())
    }

    pub(super) async fn add_partition(self, link: Link) -> anyhow::Result<()> {
        let count = self.topics().find_latest(&link.source()).await?.partitions.len();
        self.topics().update(&link.source()).partitions(u32::try_from(count)? + 1).await?;
        Ok(())
    }

    /// Creates what the cluster stores of a link, or gives it other options.
    pub(super) async fn apply(self, link: Link) -> anyhow::Result<()> {
        for (name, definition) in definitions::of_link(link) {
            self.client.handle.workflows().deploy(&name, &definition.to_string()).await?;
        }

        match link.reader() {
            Reader::Group => {}
            Reader::Queue => {
                let lease = Duration::from_millis(random_in(2_000..4_000));
                self.queue(link).create(QueueOptions::default().lease(lease).deliveries_max(2)).await?;
            }
            Reader::Route => drop(self.admin.send(ApplyRoute::new(self.route(link)?)).await?),
        }
        Ok(())
    }

    fn route(&self, link: Link) -> serde_json::Result<RouteSpec> {
        let mut transform = transform(link);
        if !lock(&self.client.shared.repaired).contains(&link.index) {
            // These are other items than those that the link's workflows refuse.
            let refused = (link.index + 3) % REFUSED_ONE_IN;
            transform = format!("number % {REFUSED_ONE_IN} = {refused} ? $error('refused') : {transform}");
        }

        let to = match link.kind {
            LinkKind::Route => json!({"topic": link.target()}),
            LinkKind::Actor => json!({"actor": actor::METHOD}),
            LinkKind::RustFamily => json!({"workflow_code": link.name()}),
            _ => json!({"workflow": link.name()}),
        };

        let workflow_id = (link.kind == LinkKind::Map).then(|| format!(r#""{}.number-" & number"#, link.name()));

        serde_json::from_value(json!({
            "name": link.name(),
            "from": {"topic": link.source()},
            "to": to,
            "transform": transform,
            "workflow_id": workflow_id,
            "start": "beginning",
            "paused": !self.client.is_running(link),
            "retries": [format!("{}ms", random_in(100..500))],
            "timeout": "5s",
        }))
    }

    pub(super) async fn delete_reader(self, link: Link) -> anyhow::Result<()> {
        match link.reader() {
            Reader::Group => match self.topics().delete_group(&link.source(), &link.name()).await {
                Err(GroupError::NotFound { .. }) => Ok(()),
                deleted => Ok(deleted?),
            },
            Reader::Queue => match self.queue(link).delete().await {
                Err(QueueError::NotFound { .. }) => Ok(()),
                deleted => Ok(deleted?),
            },
            Reader::Route => match self.admin.send(DeleteRoute::new(link.name())).await {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                deleted => Ok(deleted?),
            },
        }
    }

    /// Makes a backup, and returns its id.
    pub(super) async fn back_up(self) -> anyhow::Result<String> {
        let job = self.admin.send(CreateBackup::new()).await?;
        self.wait_for_job(job.id).await?;
        Ok(job.backup)
    }

    pub(super) async fn restore(self, request: RestoreBackup) -> anyhow::Result<()> {
        let job = self.admin.send(request).await?;
        self.wait_for_job(job.id).await
    }

    async fn wait_for_job(&self, id: u64) -> anyhow::Result<()> {
        loop {
            tiebeam_world::sleep(JOB_POLL_INTERVAL).await;
            let Ok(jobs) = self.admin.send(ListBackupJobs::new()).await else { continue };
            let job = jobs.iter().find(|job| job.id == id).with_context(|| format!("job {id} isn't listed"))?;
            match job.status {
                BackupJobStatus::Running => {}
                BackupJobStatus::Succeeded => return Ok(()),
                status => bail!("{} {status}: {}", job.kind, job.error),
            }
        }
    }

    pub(super) async fn recover(self, lost: [NodeId; 2]) -> anyhow::Result<()> {
        let mut request = RecoveryRequest::default();
        request.lost = lost.iter().map(|core| core.0).collect();
        request.confirm = true;
        let view = self.admin.send(RecoverCluster::new(request)).await?;
        ensure!(view.is_complete, "the recovery waits for {}", view.waits_for.unwrap_or_default());
        Ok(())
    }
}

/// Returns the expression that makes the value for a route's target.
fn transform(link: Link) -> String {
    // A recreated route has new keys. With the same id and another input, its records would be dead letters.
    let key = if link.kind == LinkKind::Map { "''" } else { "$record.idempotency_key" };

    match link.kind {
        LinkKind::Route => r#"{"number": number, "origin": [$record.partition, $record.offset]}"#.to_owned(),
        LinkKind::Actor => format!(r#"{{"number": number, "topic": "{}"}}"#, link.target()),
        _ => format!(
            r#"{{
                "link": {link},
                "item": {{"number": number}},
                "is_malformed": number % {MALFORMED_ONE_IN} = {index},
                "key": {key},
                "child_name": number % 2 = 0 ? {key} : null
            }}"#,
            index = link.index,
            link = json!(link),
        ),
    }
}
