//! The actors of a group, and the release that each of them runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tiebeam_actor::{Deadline, Pid};
use tiebeam_world::lock;

use crate::release::Release;

/// The most actors of other services that a group remembers. Beyond that it looks them up again.
const KNOWN_MAX: usize = 65_536;

pub(crate) struct Members {
    /// Ends each actor when it has passed.
    pub(crate) deadline: Option<Deadline>,
    pub(crate) state: Mutex<MembersState>,
}

#[derive(Default)]
pub(crate) struct MembersState {
    pub(crate) releases: BTreeMap<Pid, Arc<Release>>,
    /// Counts the upgrades. An actor takes new code only for the newest, so one that was given up changes nothing
    /// later.
    pub(crate) upgrade: u64,
    pub(crate) is_closed: bool,
    /// The actors of other services, each with its service. They stay reachable after they have ended.
    known: BTreeMap<Pid, String>,
}

/// Keeps an actor among the members until it is dropped.
pub(crate) struct Membership {
    pub(crate) members: Arc<Members>,
    pub(crate) pid: Pid,
}

impl Members {
    pub(crate) fn join(self: Arc<Self>, pid: Pid, release: Arc<Release>) -> Option<Membership> {
        {
            let mut state = lock(&self.state);
            if state.is_closed {
                return None;
            }
            state.releases.insert(pid, release);
        }
        Some(Membership { members: self, pid })
    }

    /// Returns the actors of a service that `release` is granted.
    pub(crate) fn instances(&self, release: &Release, service: &str) -> Vec<Pid> {
        let instances = release.environment.instances(service);
        let mut state = lock(&self.state);
        if state.known.len() + instances.len() > KNOWN_MAX {
            state.known.clear();
        }
        state.known.extend(instances.iter().map(|pid| (*pid, service.to_owned())));
        instances
    }

    /// Returns whether the code of `release` may send signals to `pid`.
    pub(crate) fn may_reach(&self, release: &Release, pid: Pid) -> bool {
        let services = &release.grants.services;
        let is_known = || {
            let state = lock(&self.state);
            state.releases.contains_key(&pid) || state.known.get(&pid).is_some_and(|service| services.contains(service))
        };
        release.grants.any_actor
            || is_known()
            || services.iter().any(|service| self.instances(release, service).contains(&pid))
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        // The release may be the last of its module, which takes time to free.
        let release = lock(&self.members.state).releases.remove(&self.pid);
        drop(release);
    }
}
