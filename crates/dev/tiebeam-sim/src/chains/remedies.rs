//! The remedies of the manual for work that has failed, and the check that they have ended all of it.

use std::collections::BTreeSet;

use anyhow::Context as _;
use tiebeam_admin_client::operations::{GetRoute, RedriveRoute};
use tiebeam_workflow::{InstanceFilter, Replacement, Status, Workflows};

use super::link::{Link, LinkKind, Reader};
use super::operator::Operator;
use super::tasks::Input;
use super::workflows::signalled_id;

/// More instances than a run has.
const LIST_LIMIT: u32 = 1_000;

/// The operator's answer to a failed instance.
enum Remedy {
    Replace,
    Retry,
    Redrive,
}

impl Remedy {
    /// An item always gets the same remedy, so that one that works can't cover up one that doesn't.
    const fn of(input: &Input) -> Self {
        match input.item.number % 3 {
            _ if input.is_malformed => Self::Replace,
            0 => Self::Replace,
            // Only definitions can be redriven.
            2 if !matches!(input.link.kind, LinkKind::Workflow | LinkKind::RustFamily) => Self::Redrive,
            _ => Self::Retry,
        }
    }
}

impl Operator {
    /// Sends a link's dead letters again, but only if the cluster shows any.
    pub(super) async fn redrive(self, link: Link) -> anyhow::Result<()> {
        if link.has_workflows() {
            self.remedy_workflows(link).await?;
        }
        if self.count_dead_letters(link).await? == 0 {
            return Ok(());
        }
        match link.reader() {
            Reader::Group => drop(self.topics().redrive(&link.source(), &link.name(), None).await?),
            Reader::Queue => drop(self.queue(link).redrive().await?),
            Reader::Route => drop(self.admin.send(RedriveRoute::new(link.name())).await?),
        }
        Ok(())
    }

    pub(super) async fn count_dead_letters(&self, link: Link) -> anyhow::Result<u64> {
        Ok(match link.reader() {
            Reader::Group => {
                let topic = format!("{}.{}.dead-letter", link.source(), link.name());
                self.topics().dead_letters(&topic, &link.name()).of_source(&link.source()).count().await?
            }
            Reader::Queue => self.queue(link).status().await?.counts.dead_letters,
            Reader::Route => self.admin.send(GetRoute::new(link.name())).await?.dead_letters.unwrap_or(0),
        })
    }

    /// Retries or replaces the link's own instances. Their children must follow without the operator's help.
    async fn remedy_workflows(&self, link: Link) -> anyhow::Result<()> {
        let workflows = self.workflows();
        let filter = InstanceFilter { definition: Some(link.name()), dead_letters: true, ..InstanceFilter::default() };
        for failed in workflows.list(&filter, LIST_LIMIT).await? {
            let id = &failed.view.id;
            let details = workflows.details(id).await?.with_context(|| format!("{id} has vanished"))?;
            let input: Input = serde_json::from_slice(&details.input)?;

            match Remedy::of(&input) {
                Remedy::Replace => {
                    self.client.note(input.item, &format!("replaces {id}"));
                    workflows.replace(id, &replacement(input)?).await?;
                }
                Remedy::Retry => {
                    self.client.note(input.item, &format!("retries {id}"));
                    workflows.retry(id).await?;
                }
                Remedy::Redrive => {
                    self.client.note(input.item, &format!("redrives {id}"));
                    workflows.redrive(id, &tiebeam_world::random().to_string()).await?;
                }
            }
        }
        Ok(())
    }

    /// Describes each dead letter and each instance that hasn't ended.
    pub(super) async fn open_work(self, links: Vec<Link>) -> anyhow::Result<Vec<String>> {
        let mut open = Vec::new();
        for link in &links {
            let count = self.count_dead_letters(*link).await?;
            if count > 0 {
                open.push(format!("{} has {count} dead letters", link.name()));
            }
        }

        let dead_letters = InstanceFilter { dead_letters: true, ..InstanceFilter::default() };
        for failed in self.workflows().list(&dead_letters, LIST_LIMIT).await? {
            open.push(format!("{} is a dead letter", failed.view.id));
        }

        // An instance waits for ever if its record was deleted between the start and the signal.
        let excused = self.client.ledger().excused();
        let signalled = links.iter().flat_map(|link| excused.iter().map(|item| signalled_id(*link, *item)));
        let may_wait: BTreeSet<_> = signalled.collect();
        let running = InstanceFilter { status: Some(Status::Running), ..InstanceFilter::default() };
        for instance in self.workflows().list(&running, LIST_LIMIT).await? {
            if !may_wait.contains(&instance.view.id) {
                open.push(format!("{} still runs", instance.view.id));
            }
        }

        Ok(open)
    }

    fn workflows(&self) -> &Workflows {
        self.client.handle.workflows()
    }
}

/// Corrects a malformed input, and keeps any other.
fn replacement(input: Input) -> serde_json::Result<Replacement> {
    let mut replacement = Replacement::default();
    if input.is_malformed {
        replacement.input = Some(serde_json::to_vec(&Input { is_malformed: false, ..input })?.into());
    }
    Ok(replacement)
}
