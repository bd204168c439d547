//! The steps that destroy data. Each tells the ledger what the operator gives up; all else must still arrive.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use tiebeam_admin_client::operations::RestoreBackup;
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::lock;

use super::driver::Driver;
use super::ledger::{Item, Time};
use super::link::{Link, Reader, topic_name};
use super::operator::Operator;
use crate::node_context::random_in;
use crate::simulation::SECOND;

/// How many items the edge publishes to cores that are about to be lost.
const FORGOTTEN_ITEMS: u64 = 3;

impl Driver {
    /// Waits until events have reported all losses so far.
    pub(super) fn read_losses(&mut self) -> anyhow::Result<()> {
        for link in self.links() {
            self.ask("read the losses", |operator| operator.read_losses(link))?;
        }
        Ok(())
    }

    /// Returns the items of each topic.
    pub(super) fn read_topics(&mut self) -> anyhow::Result<Vec<BTreeSet<Item>>> {
        let mut topics = Vec::new();
        for link in self.links() {
            topics.push(self.ask("read the topic", |operator| operator.scan(link.index))?.items);
        }
        Ok(topics)
    }

    /// Fails unless each topic still has its saved items. The service wouldn't miss those that it has already got.
    fn expect_items(&mut self, saved: &[BTreeSet<Item>]) -> anyhow::Result<()> {
        for (topic, items) in self.read_topics()?.iter().enumerate() {
            let lost: Vec<_> = saved[topic].difference(items).map(|item| item.number).collect();
            ensure!(lost.is_empty(), "{} has lost the items {lost:?}", topic_name(topic));
        }
        Ok(())
    }

    pub(super) fn recreate_topic(&mut self, link: Link) -> anyhow::Result<()> {
        self.delete_source(link, &BTreeSet::new())?;
        self.ask("create the topic", |operator| operator.create_topic(link.index))?;
        if link.reader() == Reader::Queue {
            self.ask("create the queue", |operator| operator.apply(link))?;
        }
        Ok(())
    }

    pub(super) fn restore_topic(&mut self, link: Link) -> anyhow::Result<()> {
        self.read_losses()?;
        let saved = self.ask("read the topic", |operator| operator.scan(link.index))?.items;
        let backup = self.ask("back up", Operator::back_up)?;
        self.pass(SECOND)?;
        self.delete_source(link, &saved)?;
        let request = RestoreBackup::new(backup).topic(link.source());
        self.ask("restore the topic", |operator| operator.restore(request.clone()))?;
        self.ask("read the topic", |operator| operator.scan(link.index)).map(drop)
    }

    fn delete_source(&mut self, link: Link, saved: &BTreeSet<Item>) -> anyhow::Result<()> {
        // Otherwise the ledger couldn't tell an item that is deleted from one that has vanished on its way.
        self.drain_into(link.index)?;
        self.ask("delete the topic", |operator| operator.delete_source(link))?;
        self.note("  the topic is deleted");
        if !link.is_last {
            self.ask("read the next topic", |operator| operator.scan(link.index + 1))?;
        }
        self.ledger().delete_topic(link.index, saved);
        self.start_publishing();
        Ok(())
    }

    /// Restores a backup into new cores. The edge keeps running, but can't reach them until they have the data.
    pub(super) fn restore(&mut self) -> anyhow::Result<()> {
        self.read_losses()?;
        let saved = self.read_topics()?;
        let saved_until = self.now();
        let backup = self.ask("back up", Operator::back_up)?;
        self.note("  the backup is complete");
        let cores = self.cores.clone();
        self.lose(&cores, saved_until)?;
        for core in cores {
            self.processes.cores.erase(core);
            self.simulation.start(core);
        }
        self.ask("restore", |operator| operator.restore(RestoreBackup::new(backup.clone())))?;
        self.reconnect_edge()?;
        self.expect_items(&saved)
    }

    /// Recovers from a core that was cut off before the others were lost. The edge keeps running.
    pub(super) fn recover(&mut self) -> anyhow::Result<()> {
        self.read_losses()?;
        let saved = self.read_topics()?;
        // Otherwise its groups would continue from different moments, and could lose any item that is under way.
        self.wait_until("the cores have equal replicas", Self::are_replicas_equal)?;
        let saved_until = self.now();
        let lost = [self.cores[1], self.cores[2]];
        self.isolate(self.cores[0]);
        self.note("  the survivor is cut off");
        self.lose(&lost, saved_until)?;
        self.cores.truncate(1);
        self.is_recovery_ahead = false;
        if random_in(0..2) == 0 {
            self.crash(self.cores[0]);
            self.simulation.start(self.cores[0]);
        }
        self.ask("recover", |operator| operator.recover(lost))?;
        self.reconnect_edge()?;
        self.expect_items(&saved)
    }

    fn are_replicas_equal(&self) -> bool {
        let started = lock(&self.processes.started);
        let applied = |core: &NodeId| -> Option<BTreeMap<GroupId, u64>> {
            let groups = started.get(core)?.node.groups()?.status();
            groups.iter().map(|status| status.leader.map(|_| (status.group, status.applied))).collect()
        };
        let first = applied(&self.cores[0]);
        first.is_some() && self.cores[1..].iter().all(|core| applied(core) == first)
    }

    /// Lets the edge learn things that the cluster is about to forget, and then ends `cores`.
    fn lose(&mut self, cores: &[NodeId], saved_until: Time) -> anyhow::Result<()> {
        let unsaved_from = self.now();
        self.publishers.clear();
        if random_in(0..2) == 0 {
            self.note("  the edge starts again");
            self.crash(self.edge);
            self.simulation.start(self.edge);
        }

        for _ in 0..FORGOTTEN_ITEMS {
            self.publish_through(self.edge)?;
        }
        self.pass(SECOND)?;

        for core in cores {
            self.crash(*core);
        }
        self.isolate(self.edge);
        self.note("  the cores are lost");

        // Acknowledgements may still be on their way.
        self.pass(SECOND / 10)?;
        self.ledger().roll_back(saved_until..self.now());
        self.ledger().forget_deliveries(unsaved_from);
        Ok(())
    }

    /// Lets a core use the ids, sequence numbers and offsets that the edge remembers, and then lets the edge in.
    fn reconnect_edge(&mut self) -> anyhow::Result<()> {
        self.note("  the cluster is back");
        for _ in 0..FORGOTTEN_ITEMS + random_in(1..5) {
            self.publish_through(self.cores[0])?;
        }
        self.heal();
        self.start_publishing();
        self.publish_through(self.edge)
    }
}
