//! Decides which shards of a kind a node holds, which actors run in them, and which messages wait. Does no IO.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tiebeam_actor::{ExitReason, Pid};
use tiebeam_wire::{Instant, NodeId};

use crate::leases::Fence;

/// How long the ring must assign a shard to another node before it is handed over, since nodes often return.
const HANDOVER_DELAY: Duration = Duration::from_secs(1);
/// How long the actors of a shard that is handed over may take to end before they are killed.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(5);
/// How long messages wait for a shard that another host holds before they are redirected to it.
const REDIRECT_AFTER: Duration = Duration::from_millis(500);
/// How long a shard without actors is held.
const EMPTY_SHARD_TIME_MAX: Duration = Duration::from_secs(30);
/// How often the waiting messages of a shard that isn't available are checked for expired ones.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before a singleton is restarted.
const RESTART_AFTER: Duration = Duration::from_millis(500);
/// How many times idle actors are looked for during the idle timeout.
const IDLE_CHECKS: u32 = 4;

/// The configuration of a kind on a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// The time without a message after which an actor is shut down. Not used for singletons.
    pub(crate) idle: Duration,
    pub(crate) activations_max: usize,
    /// How many messages may wait for the lease of a shard, and for the start of each actor.
    pub(crate) waiting_max: usize,
    /// Whether there is a single actor that always runs, and stays on its node as long as that lives.
    pub(crate) is_singleton: bool,
    /// Whether actors take their states along when their shard moves.
    pub(crate) hands_over: bool,
}

/// The key of a singleton.
pub(crate) const SINGLETON_KEY: &str = "";

/// Describes why a message was not accepted. Nothing was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RejectReason {
    /// Another host has the shard, or should have it.
    Moved(Option<NodeId>),
    Overloaded,
    Start(ExitReason),
}

/// An action that the caller must perform, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output<P> {
    Claim(u16),
    /// Drop the claim, which releases the lease if it is held.
    Release(u16),
    Start {
        activation: ActivationId,
    },
    /// Put the message into the actor's mailbox.
    Deliver {
        activation: ActivationId,
        pid: Pid,
        message: P,
    },
    Refuse {
        message: P,
        why: RejectReason,
    },
    Stop(Pid),
    /// Stop an actor whose shard moves to another node.
    Move(Pid),
    Kill(Pid),
}

/// Identifies an activation: the actor, and the lease under which it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ActivationId {
    pub(crate) shard: u16,
    pub(crate) fence: Fence,
    pub(crate) key: String,
}

/// A message that waits for an actor.
pub(crate) trait PendingMessage {
    /// Returns whether the sender still waits for a response.
    fn is_awaited(&self, now: Instant) -> bool;
}

/// Manages the activations of one kind on a node. Deterministic. `P` is a message, which is only passed on.
#[derive(Debug)]
pub(crate) struct ActivationManager<P> {
    me: NodeId,
    rules: Rules,
    shards: BTreeMap<u16, Shard<P>>,
    activations: usize,
    outputs: VecDeque<Output<P>>,
    idle_check_at: Instant,
    /// Whether all shards are being released.
    is_closing: bool,
    /// Whether the node refuses new work. Then actors that run get their messages, and no others start.
    pub(crate) is_overloaded: bool,
}

#[derive(Debug)]
enum Shard<P> {
    /// The lease has been requested.
    Wanted {
        since: Instant,
        check_at: Instant,
        waiting: VecDeque<(String, P)>,
    },
    Held(HeldShard<P>),
}

#[derive(Debug)]
struct HeldShard<P> {
    fence: Fence,
    slots: BTreeMap<String, Slot<P>>,
    handover: Handover,
    /// Since when the shard has no actors.
    empty_since: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handover {
    None,
    /// The ring assigns the shard to another node. The handover begins at this time.
    Scheduled(Instant),
    /// The shard accepts no more messages. Actors that still run at this time are killed.
    Draining(Instant),
}

#[derive(Debug)]
enum Slot<P> {
    Starting {
        waiting: VecDeque<P>,
    },
    Running {
        pid: Pid,
        used: Instant,
        /// How many messages the actor had handled at the last look for idle actors.
        handled: u64,
    },
    /// The actor was asked to end. Messages that arrive now wait for its next activation.
    Stopping {
        pid: Pid,
        waiting: VecDeque<P>,
    },
}

impl<P: PendingMessage> ActivationManager<P> {
    pub(crate) fn new(now: Instant, me: NodeId, rules: Rules) -> Self {
        Self {
            me,
            rules,
            shards: BTreeMap::new(),
            activations: 0,
            outputs: VecDeque::new(),
            idle_check_at: now + rules.idle / IDLE_CHECKS,
            is_closing: false,
            is_overloaded: false,
        }
    }

    /// Delivers a message; `owner` is the node to which the ring assigns its shard.
    pub(crate) fn deliver(&mut self, now: Instant, shard: u16, key: &str, message: P, owner: Option<NodeId>) {
        let limit = self.rules.waiting_max;
        match self.shards.get_mut(&shard) {
            Some(Shard::Held(held)) if !matches!(held.handover, Handover::Draining(_)) => {
                self.deliver_held(now, shard, key, message);
            }
            Some(Shard::Held(_)) => self.refuse(message, RejectReason::Moved(owner)),
            Some(Shard::Wanted { waiting, .. }) => {
                if waiting.len() >= limit {
                    waiting.retain(|(_, message)| message.is_awaited(now));
                }

                if waiting.len() < limit {
                    waiting.push_back((key.to_owned(), message))
                } else {
                    self.refuse(message, RejectReason::Overloaded)
                }
            }
            None if owner == Some(self.me) && !self.is_closing => {
                self.claim(now, shard, VecDeque::from([(key.to_owned(), message)]));
            }
            None => self.refuse(message, RejectReason::Moved(owner)),
        }
    }

    fn claim(&mut self, now: Instant, shard: u16, waiting: VecDeque<(String, P)>) {
        self.shards.insert(shard, Shard::Wanted { since: now, check_at: now + CHECK_INTERVAL, waiting });
        self.outputs.push_back(Output::Claim(shard));
    }

    /// Delivers a message in a shard that this node holds. The message waits while its actor starts or stops, starts
    /// the actor if there is none, and is refused if a limit forbids that.
    fn deliver_held(&mut self, now: Instant, shard: u16, key: &str, message: P) {
        let limit = self.rules.waiting_max;
        let count = self.activations;
        let Some(Shard::Held(held)) = self.shards.get_mut(&shard) else { return };
        let activation = ActivationId { shard, fence: held.fence, key: key.to_owned() };

        match held.slots.get_mut(key) {
            Some(Slot::Running { pid, used, .. }) => {
                *used = now;
                let pid = *pid;
                self.outputs.push_back(Output::Deliver { activation, pid, message });
            }
            Some(Slot::Starting { waiting } | Slot::Stopping { waiting, .. }) if waiting.len() < limit => {
                waiting.push_back(message);
            }
            None if count < self.rules.activations_max && !self.rules.is_singleton && !self.is_overloaded => {
                self.activations += 1;
                held.slots.insert(key.to_owned(), Slot::Starting { waiting: VecDeque::from([message]) });
                self.outputs.push_back(Output::Start { activation });
            }
            // The singleton is being restarted.
            None if self.rules.is_singleton => self.refuse(message, RejectReason::Moved(None)),
            Some(_) | None => self.refuse(message, RejectReason::Overloaded),
        }
    }

    /// Handles the grant of a shard's lease.
    pub(crate) fn lease_acquired(&mut self, now: Instant, shard: u16, fence: Fence) {
        let Some(Shard::Wanted { .. }) = self.shards.get(&shard) else { return };
        let held = HeldShard { fence, slots: BTreeMap::new(), handover: Handover::None, empty_since: now };
        let Some(Shard::Wanted { waiting, .. }) = self.shards.insert(shard, Shard::Held(held)) else { return };
        if self.rules.is_singleton {
            self.start_singleton(shard);
        }
        for (key, message) in waiting {
            self.deliver_held(now, shard, &key, message);
        }
    }

    /// Handles the refusal of a shard's lease. `by` is the host that holds it, if it can receive messages.
    pub(crate) fn lease_denied(&mut self, now: Instant, shard: u16, by: Option<NodeId>) {
        let Some(Shard::Wanted { since, waiting, .. }) = self.shards.get_mut(&shard) else { return };
        if by.is_none() || now.since(*since) < REDIRECT_AFTER {
            return;
        }
        for (_, message) in std::mem::take(waiting) {
            self.outputs.push_back(Output::Refuse { message, why: RejectReason::Moved(by) });
        }
        // Further messages wait for the same time.
        *since = now;
        if !self.rules.is_singleton {
            self.release(shard);
        }
    }

    /// Handles the loss of a shard's lease. The actors of the shard can't run any more.
    pub(crate) fn lease_lost(&mut self, shard: u16) {
        match self.shards.remove(&shard) {
            Some(Shard::Held(held)) => self.evict(held),
            Some(Shard::Wanted { waiting, .. }) => self.redirect_all(waiting.into_iter().map(|(_, message)| message)),
            None => {}
        }
    }

    fn evict(&mut self, held: HeldShard<P>) {
        self.activations -= held.slots.len();
        for slot in held.slots.into_values() {
            match slot {
                Slot::Starting { waiting } => self.redirect_all(waiting),
                Slot::Running { pid, .. } => self.outputs.push_back(Output::Kill(pid)),
                Slot::Stopping { pid, waiting } => {
                    self.outputs.push_back(Output::Kill(pid));
                    self.redirect_all(waiting);
                }
            }
        }
    }

    fn redirect_all(&mut self, waiting: impl IntoIterator<Item = P>) {
        for message in waiting {
            self.refuse(message, RejectReason::Moved(None));
        }
    }

    /// Handles the result of starting an actor.
    pub(crate) fn started(&mut self, now: Instant, activation: &ActivationId, started: Result<Pid, ExitReason>) {
        let is_draining = self.is_draining(activation);
        let Some(slot) = self.slot(activation) else {
            // The lease was lost in the meantime.
            if let Ok(pid) = started {
                self.outputs.push_back(Output::Kill(pid));
            }
            return;
        };

        let Slot::Starting { waiting } = slot else { return };
        let waiting = std::mem::take(waiting);

        match started {
            Ok(pid) => {
                *slot = Slot::Running { pid, used: now, handled: 0 };
                for message in waiting {
                    self.outputs.push_back(Output::Deliver { activation: activation.clone(), pid, message });
                }
                if is_draining {
                    self.stop(activation);
                }
            }
            Err(reason) => {
                for message in waiting {
                    self.refuse(message, RejectReason::Start(reason.clone()));
                }
                self.remove_actor(now, activation);
            }
        }
    }

    /// Handles the end of an actor. If messages wait for it, it is started again.
    pub(crate) fn ended(&mut self, now: Instant, activation: &ActivationId, pid: Pid) {
        match self.slot(activation) {
            Some(Slot::Running { pid: known, .. }) if *known == pid => self.remove_actor(now, activation),
            Some(slot @ Slot::Stopping { .. }) => {
                let Slot::Stopping { pid: known, waiting } = slot else { return };
                if *known != pid {
                    return;
                }

                let waiting = std::mem::take(waiting);
                if waiting.is_empty() || self.is_draining(activation) {
                    self.remove_actor(now, activation);
                    self.redirect_all(waiting);
                    return;
                }

                if let Some(slot) = self.slot(activation) {
                    *slot = Slot::Starting { waiting };
                }
                self.outputs.push_back(Output::Start { activation: activation.clone() });
            }
            _ => {}
        }
    }

    /// Handles a message that could not be delivered because its actor has ended. It waits for the next activation.
    pub(crate) fn undelivered(&mut self, activation: &ActivationId, gone: Pid, message: P) {
        let is_draining = self.is_draining(activation);
        match self.slot(activation) {
            Some(slot) if slot.is_running(gone) => {
                *slot = Slot::Stopping { pid: gone, waiting: VecDeque::from([message]) };
            }
            Some(Slot::Stopping { waiting, .. } | Slot::Starting { waiting }) if !is_draining => {
                waiting.push_back(message);
            }
            _ => self.refuse(message, RejectReason::Moved(None)),
        }
    }

    /// Handles a change of the shard assignment.
    pub(crate) fn owners_changed(&mut self, now: Instant, owner_of: impl Fn(u16) -> Option<NodeId>) {
        let mut moved = Vec::new();
        for (shard, state) in &mut self.shards {
            let elsewhere = owner_of(*shard).filter(|owner| *owner != self.me);
            match state {
                Shard::Held(held) if !self.rules.is_singleton => match (held.handover, elsewhere) {
                    (Handover::None, Some(_)) => held.handover = Handover::Scheduled(now + HANDOVER_DELAY),
                    (Handover::Scheduled(_), None) => held.handover = Handover::None,
                    _ => {}
                },
                Shard::Wanted { .. } if elsewhere.is_some() => moved.push((*shard, elsewhere)),
                _ => {}
            }
        }

        for (shard, owner) in moved {
            if let Some(Shard::Wanted { waiting, .. }) = self.shards.get_mut(&shard) {
                for (_, message) in std::mem::take(waiting) {
                    self.outputs.push_back(Output::Refuse { message, why: RejectReason::Moved(owner) });
                }
            }
            self.release(shard);
        }

        if self.rules.is_singleton && !self.is_closing && self.shards.is_empty() && owner_of(0) == Some(self.me) {
            self.claim(now, 0, VecDeque::new());
        }
    }

    /// Releases all shards, and accepts no more messages.
    pub(crate) fn close(&mut self, now: Instant) {
        self.is_closing = true;
        let shards: Vec<u16> = self.shards.keys().copied().collect();
        for shard in shards {
            match self.shards.get(&shard) {
                Some(Shard::Wanted { .. }) => {
                    self.lease_lost(shard);
                    self.outputs.push_back(Output::Release(shard));
                }
                _ => self.start_handover(now, shard),
            }
        }
    }

    /// Counts the actors as used that have handled a message since the last look for idle ones, if the next look is
    /// due. Published values, broadcasts and messages to an actor's address don't pass through the manager.
    pub(crate) fn note_activity(&mut self, now: Instant, handled_by: impl Fn(Pid) -> Option<u64>) {
        if now < self.idle_check_at {
            return;
        }

        for shard in self.shards.values_mut() {
            let Shard::Held(held) = shard else { continue };
            for slot in held.slots.values_mut() {
                if let Slot::Running { pid, used, handled } = slot
                    && let Some(handled_now) = handled_by(*pid).filter(|count| count > handled)
                {
                    *handled = handled_now;
                    *used = now;
                }
            }
        }
    }

    /// Performs all actions that are due.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        let mut due = Vec::new();
        for (shard, state) in &mut self.shards {
            let held = match state {
                Shard::Held(held) => held,
                Shard::Wanted { check_at, waiting, .. } => {
                    if *check_at <= now {
                        *check_at = now + CHECK_INTERVAL;
                        waiting.retain(|(_, message)| message.is_awaited(now));
                        if waiting.is_empty() && !self.rules.is_singleton {
                            due.push((*shard, Due::Release));
                        }
                    }
                    continue;
                }
            };

            match held.handover {
                Handover::Scheduled(at) if at <= now => due.push((*shard, Due::Handover)),
                Handover::Draining(until) if until <= now => due.push((*shard, Due::Kill)),
                Handover::None | Handover::Scheduled(_)
                    if held.slots.is_empty() && held.empty_deadline(self.rules) <= now =>
                {
                    due.push((*shard, if self.rules.is_singleton { Due::Start } else { Due::Release }));
                }
                _ => {}
            }
        }

        for (shard, due) in due {
            match due {
                Due::Handover => self.start_handover(now, shard),
                Due::Start => self.start_singleton(shard),
                Due::Release => self.release(shard),
                Due::Kill => self.kill(now, shard),
            }
        }

        if self.idle_check_at <= now {
            self.idle_check_at = now + self.rules.idle / IDLE_CHECKS;
            self.stop_idle(now);
        }
    }

    fn stop_idle(&mut self, now: Instant) {
        if self.rules.is_singleton {
            return;
        }
        let idle = self.rules.idle;
        let mut idle_ones = Vec::new();
        for (shard, state) in &self.shards {
            let Shard::Held(held) = state else { continue };
            for (key, slot) in &held.slots {
                if matches!(slot, Slot::Running { used, .. } if now.since(*used) >= idle) {
                    idle_ones.push(ActivationId { shard: *shard, fence: held.fence, key: key.clone() });
                }
            }
        }
        for activation in idle_ones {
            self.stop(&activation);
        }
    }

    fn start_handover(&mut self, now: Instant, shard: u16) {
        let Some(Shard::Held(held)) = self.shards.get_mut(&shard) else { return };
        if matches!(held.handover, Handover::Draining(_)) {
            return;
        }
        held.handover = Handover::Draining(now + DRAIN_MAX);
        let activations: Vec<ActivationId> =
            held.slots.keys().map(|key| ActivationId { shard, fence: held.fence, key: key.clone() }).collect();
        if activations.is_empty() {
            return self.release(shard);
        }
        for activation in activations {
            self.stop(&activation);
        }
    }

    /// Kills actors that didn't end in time. The shard is held until they have ended, because an actor that computes
    /// can't be killed.
    fn kill(&mut self, now: Instant, shard: u16) {
        let Some(Shard::Held(held)) = self.shards.get_mut(&shard) else { return };
        held.handover = Handover::Draining(now + HANDOVER_DELAY);
        for slot in held.slots.values() {
            if let Slot::Running { pid, .. } | Slot::Stopping { pid, .. } = slot {
                self.outputs.push_back(Output::Kill(*pid));
            }
        }
    }

    /// Asks a running actor to end.
    fn stop(&mut self, activation: &ActivationId) {
        let stop = if self.rules.hands_over && self.is_draining(activation) { Output::Move } else { Output::Stop };
        let Some(slot) = self.slot(activation) else { return };
        if let Slot::Running { pid, .. } = *slot {
            *slot = Slot::Stopping { pid, waiting: VecDeque::new() };
            self.outputs.push_back(stop(pid));
        }
    }

    fn start_singleton(&mut self, shard: u16) {
        let Some(Shard::Held(held)) = self.shards.get_mut(&shard) else { return };
        let activation = ActivationId { shard, fence: held.fence, key: SINGLETON_KEY.to_owned() };
        held.slots.insert(activation.key.clone(), Slot::Starting { waiting: VecDeque::new() });
        self.activations += 1;
        self.outputs.push_back(Output::Start { activation });
    }

    /// Removes an actor that has ended, and releases the shard if its handover waited for that.
    fn remove_actor(&mut self, now: Instant, activation: &ActivationId) {
        let Some(Shard::Held(held)) = self.shards.get_mut(&activation.shard) else { return };
        if held.slots.remove(&activation.key).is_some() {
            self.activations -= 1;
        }
        held.empty_since = now;
        if held.slots.is_empty() && matches!(held.handover, Handover::Draining(_)) {
            self.release(activation.shard);
        }
    }

    fn release(&mut self, shard: u16) {
        self.shards.remove(&shard);
        self.outputs.push_back(Output::Release(shard));
    }

    fn refuse(&mut self, message: P, why: RejectReason) {
        self.outputs.push_back(Output::Refuse { message, why });
    }

    fn slot(&mut self, activation: &ActivationId) -> Option<&mut Slot<P>> {
        match self.shards.get_mut(&activation.shard) {
            Some(Shard::Held(held)) if held.fence == activation.fence => held.slots.get_mut(&activation.key),
            _ => None,
        }
    }

    fn is_draining(&self, activation: &ActivationId) -> bool {
        matches!(
            self.shards.get(&activation.shard),
            Some(Shard::Held(HeldShard { handover: Handover::Draining(_), .. }))
        )
    }

    /// Returns when [`ActivationManager::handle_timeout`] must next be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let of_shards = self.shards.values().filter_map(|shard| match shard {
            Shard::Wanted { check_at, .. } => Some(*check_at),
            Shard::Held(held) => match held.handover {
                Handover::Scheduled(moment) | Handover::Draining(moment) => Some(moment),
                Handover::None => held.slots.is_empty().then(|| held.empty_deadline(self.rules)),
            },
        });
        let sweep = (self.activations > 0 && !self.rules.is_singleton).then_some(self.idle_check_at);
        of_shards.chain(sweep).min()
    }

    /// Returns the next action.
    pub(crate) fn next_output(&mut self) -> Option<Output<P>> {
        self.outputs.pop_front()
    }

    /// Returns the keys of all actors, including those that start or end.
    pub(crate) fn keys(&self) -> Vec<String> {
        let mut keys = Vec::new();
        for shard in self.shards.values() {
            if let Shard::Held(held) = shard {
                keys.extend(held.slots.keys().cloned());
            }
        }
        keys
    }

    /// Returns whether no shard is held or requested.
    pub(crate) fn has_no_shards(&self) -> bool {
        self.shards.is_empty()
    }

    /// Returns the number of actors, including those that start or end.
    pub(crate) const fn activations(&self) -> usize {
        self.activations
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(crate) fn check(&self) {
        let activations = self.shards.values().map(|shard| match shard {
            Shard::Wanted { .. } => 0,
            Shard::Held(held) => held.slots.len(),
        });
        assert_eq!(activations.sum::<usize>(), self.activations, "actors in shards, and as counted");
        for (shard, state) in &self.shards {
            if let Shard::Held(HeldShard { slots, handover: Handover::Draining(_), .. }) = state {
                assert!(!slots.is_empty(), "shard {shard} is draining but has no actors");
            }
        }
    }
}

impl<P> Slot<P> {
    fn is_running(&self, process: Pid) -> bool {
        matches!(self, Self::Running { pid, .. } if *pid == process)
    }
}

#[derive(Clone, Copy)]
enum Due {
    Handover,
    Kill,
    Release,
    Start,
}

impl<P> HeldShard<P> {
    /// Returns when an empty shard must be released, or its singleton restarted.
    fn empty_deadline(&self, rules: Rules) -> Instant {
        self.empty_since + if rules.is_singleton { RESTART_AFTER } else { EMPTY_SHARD_TIME_MAX }
    }
}

#[cfg(test)]
mod tests;
