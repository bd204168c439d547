//! Builds a chain, takes the steps of a script, and waits until all items are accounted for.

use anyhow::{Context as _, ensure};
use tiebeam_topics::settings::SettingChanges;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::driver::{Driver, WAIT_NANOS_MAX};
use super::link::{Link, Reader};
use super::script::{Action, Step};
use crate::node_context::{pick, random_in};
use crate::simulation::SECOND;

impl Driver {
    pub(super) fn run(&mut self, steps: &[Step]) -> anyhow::Result<()> {
        self.build().context("the chain can't be built")?;
        for step in steps {
            self.note(&step.to_string());
            let taken = if step.action.is_orderly() { self.take(*step) } else { self.take_as_fault(*step) };
            taken.with_context(|| format!("step {step} fails"))?;
            self.pass(random_in(0..SECOND))?;
        }
        self.note("the operator resumes and redrives all links");
        self.finish()
    }

    fn build(&mut self) -> anyhow::Result<()> {
        self.heal();
        for topic in 0..self.links().len() {
            self.ask("create a topic", |operator| operator.create_topic(topic))?;
        }
        for link in self.links() {
            lock(&self.shared().running).insert(link.index);
            self.apply(link)?;
        }
        self.start_publishing();
        self.pass(2 * SECOND)
    }

    /// Takes a step after which links may repeat records that they have confirmed.
    fn take_as_fault(&mut self, step: Step) -> anyhow::Result<()> {
        lock(&self.shared().confirmations).begin_fault(self.now());
        self.take(step)?;
        lock(&self.shared().confirmations).end_fault(self.now());
        Ok(())
    }

    fn take(&mut self, Step { action, target }: Step) -> anyhow::Result<()> {
        let links = self.links();
        let link = links[target % links.len()];
        let nodes = self.nodes();
        let node = nodes[target % nodes.len()];

        match action {
            Action::Crash => self.for_a_while(|driver| driver.crash(node)),
            Action::Restart => self.restart(node),
            Action::Freeze => self.for_a_while(|driver| driver.simulation.pause(node)),
            Action::Isolate => self.for_a_while(|driver| driver.isolate(node)),
            Action::Pause if self.is_running(link) => self.pause(link),
            Action::Pause => self.resume(link),
            Action::Alter => self.alter(link),
            Action::AddPartition => self.ask("add a partition", |operator| operator.add_partition(link)),
            Action::Expire => self.expire(links[0]),
            Action::Trim => self.trim(link),
            Action::Redrive => self.ask("redrive", |operator| operator.redrive(link)),
            Action::RecreateReader => self.recreate_reader(link),
            Action::RecreateTopic => self.recreate_topic(link),
            Action::RestoreTopic => self.restore_topic(link),
            Action::Restore => self.restore(),
            Action::Recover => self.recover(),
        }
    }

    /// Causes a fault, and ends it. Only the longest ones outlast the timeout of connections.
    fn for_a_while(&mut self, fault: impl FnOnce(&mut Self)) -> anyhow::Result<()> {
        fault(self);
        self.pass(pick(&[SECOND / 10, SECOND, 4 * SECOND]))?;
        self.heal();
        Ok(())
    }

    fn restart(&mut self, node: NodeId) -> anyhow::Result<()> {
        let process = lock(&self.processes.started).remove(&node);
        if let Some(process) = process {
            self.run_on(node, process.node.stop())?;
        }
        self.crash(node);
        self.heal();
        Ok(())
    }

    fn apply(&mut self, link: Link) -> anyhow::Result<()> {
        self.ask(&format!("apply {}", link.name()), |operator| operator.apply(link))
    }

    fn is_running(&self, link: Link) -> bool {
        lock(&self.shared().running).contains(&link.index)
    }

    fn pause(&mut self, link: Link) -> anyhow::Result<()> {
        let has_changed = lock(&self.shared().running).remove(&link.index);
        if has_changed && link.reader() == Reader::Route { self.apply(link) } else { Ok(()) }
    }

    fn resume(&mut self, link: Link) -> anyhow::Result<()> {
        let has_changed = lock(&self.shared().running).insert(link.index);
        if has_changed && link.reader() == Reader::Route { self.apply(link) } else { Ok(()) }
    }

    fn alter(&mut self, link: Link) -> anyhow::Result<()> {
        let (name, value) = pick(&[
            ("compression.type", "lz4"),
            ("max.message.bytes", "2000"),
            ("message.timestamp.type", "LogAppendTime"),
            ("retention.bytes", "1000000000"),
        ]);
        self.alter_source(link, &SettingChanges::new().set(name, value))?;
        self.apply(link)
    }

    fn alter_source(&mut self, link: Link, changes: &SettingChanges) -> anyhow::Result<()> {
        self.ask("alter the topic", |operator| operator.alter_source(link, changes.clone()))
    }

    /// Pauses a link while items arrive in its source.
    fn build_backlog(&mut self, link: Link) -> anyhow::Result<()> {
        for earlier in &self.links()[..=link.index] {
            self.resume(*earlier)?;
        }
        if link.reader() == Reader::Group {
            self.ask("find the group", |operator| operator.expect_offset(link))?;
        }
        self.pause(link)?;
        self.pass(SECOND)
    }

    /// Only for the first link. Acknowledgements tell the ledger all offsets of its source, however soon they expire.
    fn expire(&mut self, link: Link) -> anyhow::Result<()> {
        self.build_backlog(link)?;
        self.publishers.clear();
        self.alter_source(link, &SettingChanges::new().set("retention.ms", 1))?;
        self.ask("find the topic empty", |operator| operator.expect_empty(link))?;
        self.alter_source(link, &SettingChanges::new().reset("retention.ms"))?;
        self.start_publishing();
        self.resume(link)
    }

    fn trim(&mut self, link: Link) -> anyhow::Result<()> {
        self.build_backlog(link)?;
        self.ask("delete records", |operator| operator.trim(link))?;
        self.resume(link)
    }

    fn recreate_reader(&mut self, link: Link) -> anyhow::Result<()> {
        self.read_losses()?;
        match link.reader() {
            // A group with members can't be deleted.
            Reader::Group => self.pause(link)?,
            Reader::Queue => {}
            Reader::Route => return self.recreate_route(link),
        }
        self.ask("delete the reader", |operator| operator.delete_reader(link))?;
        self.apply(link)?;
        self.resume(link)
    }

    /// The new route has keys of its own, and sends all records again.
    fn recreate_route(&mut self, link: Link) -> anyhow::Result<()> {
        self.ask("delete the route", |operator| operator.delete_reader(link))?;
        let items = self.ledger().offered();
        lock(&self.shared().service).allow_new_keys(items);

        self.apply(link)?;
        self.resume(link)
    }

    fn finish(&mut self) -> anyhow::Result<()> {
        // Nothing excuses these items, so no run passes without a chain that works.
        for node in self.nodes() {
            self.publish_through(node)?;
        }
        self.drain_into(self.links().len())?;
        self.end_open_work()?;

        // Only the topics show what routes have repeated.
        self.read_topics().map(drop)
    }

    /// Applies the remedies until no dead letter is left, and all workflows have ended.
    fn end_open_work(&mut self) -> anyhow::Result<()> {
        let links = self.links();
        let deadline = self.simulation.now() + WAIT_NANOS_MAX;
        loop {
            let open = self.ask("list the open work", |operator| operator.open_work(links.clone()))?;
            if open.is_empty() {
                return Ok(());
            }

            ensure!(self.simulation.now() < deadline, "the remedies don't end all work: {}", open.join(", "));
            self.redrive_and_wait(&links)?;
        }
    }

    fn redrive_and_wait(&mut self, links: &[Link]) -> anyhow::Result<()> {
        for link in links {
            self.ask("redrive", |operator| operator.redrive(*link))?;
        }
        self.pass(2 * SECOND)
    }

    /// Stops publishing. Resumes and redrives the links before `topic` until all items have reached it.
    /// The service counts as the topic after the last.
    pub(super) fn drain_into(&mut self, topic: usize) -> anyhow::Result<()> {
        self.publishers.clear();
        let links = self.links();
        for link in &links[..topic] {
            self.resume(*link)?;
            if link.reader() == Reader::Route {
                lock(&self.shared().repaired).insert(link.index);
                self.apply(*link)?;
            }
        }
        self.read_losses()?;

        let deadline = self.simulation.now() + WAIT_NANOS_MAX;
        loop {
            let missing = if topic == links.len() {
                self.ledger().missing()
            } else {
                self.ask("read the topic", |operator| operator.scan(topic))?;
                self.ledger().missing_before(topic)
            };
            if missing.is_empty() {
                return Ok(());
            }

            let numbers: Vec<_> = missing.iter().map(|item| item.number).collect();
            ensure!(self.simulation.now() < deadline, "accepted items {numbers:?} are missing, and nobody was told");
            self.redrive_and_wait(&links[..topic])?;
        }
    }
}
