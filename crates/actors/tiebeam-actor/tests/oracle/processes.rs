//! Runs scenarios of processes on Tiebeam. `oracle_processes.erl` does the same on OTP, act for act.

mod probe;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::{ExitReason, Pid, System};
use tiebeam_wire::{Incarnation, NodeId};
use tokio::sync::Notify;

use crate::known;
use crate::scenario::Scenario;
use probe::{Act, Acts, EventKind, Events, Faulty, NAMES, Probe, SpawnChild, Target};

/// Runs one step, waits until all processes are idle, and records the state of all processes.
struct Driver {
    system: System,
    events: Events,
    latest: BTreeMap<String, Pid>,
    start_counts: BTreeMap<String, u32>,
    names: BTreeMap<Pid, String>,
    /// Processes that wait for a reply or for a start.
    busy: BTreeSet<Pid>,
    /// Processes that wait in `init` or in `terminate`, with what releases them.
    paused: BTreeMap<Pid, Arc<Notify>>,
    alive: BTreeMap<Pid, BoxFuture<'static, ExitReason>>,
    /// Whether known differences are avoided.
    tolerates_known: bool,
}

pub(crate) fn run(scenario: &Scenario) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut driver = Driver {
            system: System::new(NodeId(1), Incarnation(1)),
            events: Arc::new(Mutex::default()),
            latest: BTreeMap::new(),
            start_counts: BTreeMap::new(),
            names: BTreeMap::new(),
            busy: BTreeSet::new(),
            paused: BTreeMap::new(),
            alive: BTreeMap::new(),
            tolerates_known: scenario.seed.is_some(),
        };
        let mut trace = Vec::new();
        for step in &scenario.steps {
            trace.push(format!("step {step}"));
            let words: Vec<_> = step.split(' ').collect();
            trace.push(driver.act(&words).await);
            // Virtual time advances only when nothing else can run. This is longer than the timeouts of calls that give
            // up.
            tiebeam_world::sleep(Duration::from_millis(10)).await;
            driver.observe(&mut trace);
        }
        trace
    })
}

pub(crate) fn reason(text: &str) -> ExitReason {
    match text {
        "normal" => ExitReason::Normal,
        "shutdown" => ExitReason::Shutdown,
        "kill" => ExitReason::Kill,
        "killed" => ExitReason::Killed,
        "noproc" => ExitReason::NoProc,
        text => ExitReason::Other(text.to_owned()),
    }
}

pub(crate) fn text(reason: &ExitReason) -> String {
    match reason {
        ExitReason::NoProc => "noproc".to_owned(),
        ExitReason::Panic(_) => "crash".to_owned(),
        reason => reason.to_string(),
    }
}

impl Driver {
    async fn act(&mut self, words: &[&str]) -> String {
        match words {
            ["spawn", label, trap, parent] => self.spawn(label, *trap == "trap", parent).await,
            ["spawnslow", label, trap, parent] => self.spawn_slow(label, *trap == "trap", parent).await,
            ["release", label] => match self.latest.get(*label).and_then(|pid| self.paused.remove(pid)) {
                Some(pause) => {
                    pause.notify_one();
                    "done".to_owned()
                }
                None => "skip".to_owned(),
            },
            ["fail", why] => {
                let failed = self.system.spawn::<Faulty>((*why).to_owned()).await;
                format!("failed {}", text(&failed.unwrap_err()))
            }
            ["outside", label, why] => match self.latest.get(*label) {
                Some(pid) => {
                    self.system.exit(*pid, reason(why));
                    "done".to_owned()
                }
                None => "skip".to_owned(),
            },
            ["stop", label, why] => match self.idle(label) {
                Some(pid) => {
                    let ended = self.system.addr::<Probe>(pid).stop(reason(why)).await;
                    assert_eq!(ended, Ok(reason(why)));
                    "done".to_owned()
                }
                None => "skip".to_owned(),
            },
            ["register", name, label] => self.register(name, label),
            ["unregister", name] => self.system.unregister(name).map_or("none", |_| "done").to_owned(),
            ["do", label, acts @ ..] => match self.latest.get(*label).copied() {
                Some(pid) if self.alive.contains_key(&pid) => {
                    let is_last = |act: &&str| {
                        ["self", "end", "linger", "exit", "crash", "call"].iter().any(|verb| act.starts_with(verb))
                    };
                    let ends = acts.iter().any(is_last);
                    let acts = acts.iter().filter_map(|act| self.prepare(act, pid, ends)).collect();
                    self.system.addr::<Probe>(pid).cast(Acts(acts)).await;
                    "done".to_owned()
                }
                _ => "skip".to_owned(),
            },
            words => panic!("no such step: {words:?}"),
        }
    }

    async fn spawn(&self, label: &str, traps: bool, parent: &str) -> String {
        let events = Arc::clone(&self.events);
        match (self.is_free(label), parent, self.idle(parent)) {
            (true, "-", _) => {
                let child = self.system.spawn::<Probe>((events, traps, None)).await.unwrap();
                probe::record(
                    &self.events,
                    child.pid(),
                    child.pid(),
                    EventKind::Spawned(label.to_owned(), child.pid()),
                );
            }
            (true, _, Some(parent)) => {
                let child = SpawnChild { label: label.to_owned(), traps, is_slow: false };
                self.system.addr::<Probe>(parent).cast(child).await;
            }
            _ => return "skip".to_owned(),
        }
        "done".to_owned()
    }

    /// In OTP, a parent that doesn't trap exits ends when its child is ended during `init`.
    async fn spawn_slow(&self, label: &str, traps: bool, parent: &str) -> String {
        let parent = self.idle(parent).filter(|pid| self.system.process_info(*pid).is_some_and(|info| info.traps_exit));
        match parent {
            Some(parent) if self.is_free(label) => {
                let child = SpawnChild { label: label.to_owned(), traps, is_slow: true };
                self.system.addr::<Probe>(parent).cast(child).await;
                "done".to_owned()
            }
            _ => "skip".to_owned(),
        }
    }

    fn is_free(&self, label: &str) -> bool {
        self.latest.get(label).is_none_or(|pid| !self.alive.contains_key(pid))
    }

    fn register(&self, name: &str, label: &str) -> String {
        let Some(pid) = self.latest.get(label) else { return "skip".to_owned() };
        // In OTP a process has one name, in Tiebeam it can have several. So no second name is requested.
        if self.system.process_info(*pid).is_some_and(|info| !info.names.is_empty()) {
            return "skip".to_owned();
        }
        self.system.register(name, *pid).map_or("refused", |()| "done").to_owned()
    }

    fn idle(&self, label: &str) -> Option<Pid> {
        let pid = self.latest.get(label)?;
        (self.alive.contains_key(pid) && !self.is_busy(*pid)).then_some(*pid)
    }

    fn is_busy(&self, pid: Pid) -> bool {
        self.busy.contains(&pid) || self.paused.contains_key(&pid)
    }

    /// Replaces labels by pids and removes acts that can't be compared. `oracle_processes.erl` removes the same ones.
    fn prepare(&self, act: &str, from: Pid, ends: bool) -> Option<Act> {
        let words: Vec<_> = act.split(':').collect();
        let pid = || words.get(1).and_then(|label| self.latest.get(*label)).copied();
        let number = |text: &str| text.parse().unwrap();
        Some(match words[..] {
            ["send", _, n] => Act::Send(Target::Pid(pid()?), number(n)),
            ["sendname", name, n] => Act::Send(Target::Name(name.to_owned()), number(n)),
            // It is a race whether the exit signal of the link arrives before the process ends by itself.
            ["link", _] => Act::Link(pid().filter(|pid| !ends || self.alive.contains_key(pid))?),
            ["unlink", _] => Act::Unlink(pid().filter(|pid| self.alive.contains_key(pid))?),
            ["monitor", _, label] => Act::Monitor(pid()?, label.to_owned()),
            ["demonitor", label] => Act::Demonitor(label.to_owned()),
            ["exit", _, why] => Act::Exit(pid()?, reason(why)),
            ["self", why] => Act::ExitSelf(reason(why)),
            ["end", why] => Act::End(reason(why)),
            ["linger", why] => Act::Linger(reason(why)),
            ["crash"] => Act::Crash,
            ["trap", how] => Act::Trap(how == "on"),
            ["answer"] => Act::Answer,
            ["wait"] => Act::Wait,
            ["call", _, ref kind @ ..] => self.call(Target::Pid(pid()?), pid(), kind, from)?,
            ["callname", name, ref kind @ ..] => {
                self.call(Target::Name(name.to_owned()), self.system.whereis(name), kind, from)?
            }
            ref words => panic!("no such act: {words:?}"),
        })
    }

    fn call(&self, to: Target, callee: Option<Pid>, kind: &[&str], from: Pid) -> Option<Act> {
        let has_no_side_effect = matches!(kind[0], "reply" | "defer" | "never");
        let is_busy = callee.is_some_and(|callee| self.is_busy(callee));
        let is_comparable = callee != Some(from) && !self.is_busy(from) && (!is_busy || has_no_side_effect);
        let kind = kind.iter().map(|&word| word.to_owned()).collect();
        is_comparable.then_some(Act::Call { to, callee_exists: callee.is_some(), kind })
    }

    fn observe(&mut self, trace: &mut Vec<String>) {
        let events = std::mem::take(&mut *self.events.lock().unwrap());
        for event in events {
            let description = match event.kind {
                EventKind::Spawned(label, pid) => {
                    self.register_start(label, pid);
                    continue;
                }
                EventKind::Calling => {
                    self.busy.insert(event.pid);
                    continue;
                }
                EventKind::Paused(pause) => {
                    self.paused.insert(event.pid, pause);
                    continue;
                }
                EventKind::Called(result) => {
                    self.busy.remove(&event.pid);
                    format!("called {result}")
                }
                EventKind::Text(text) => text,
            };
            trace.push(format!("event {} {} {description}", self.name(event.pid), self.name(event.source)));
        }
        let dead = self.alive.iter_mut().filter_map(|(pid, ended)| Some((*pid, ended.now_or_never()?)));
        for (pid, reason) in dead.collect::<Vec<_>>() {
            trace.push(format!("died {} {}", self.name(pid), text(&reason)));
            self.alive.remove(&pid);
            self.busy.remove(&pid);
            self.paused.remove(&pid);
        }
        let holders = NAMES.iter().filter_map(|name| Some((name, self.system.whereis(name)?)));
        trace.extend(holders.map(|(name, pid)| format!("name {name} {}", self.name(pid))));
        trace.extend(self.alive.keys().map(|pid| self.snapshot(*pid)));
    }

    fn register_start(&mut self, label: String, pid: Pid) {
        let start_count = self.start_counts.entry(label.clone()).or_default();
        *start_count += 1;
        self.names.insert(pid, format!("{label}.{start_count}"));
        self.latest.insert(label, pid);
        self.alive.insert(pid, self.system.wait(pid).boxed());
    }

    fn snapshot(&self, pid: Pid) -> String {
        let info = self.system.process_info(pid).expect("the process has not ended");
        let trap = if info.traps_exit { "traps" } else { "plain" };
        let names = |pids: &[Pid]| {
            let mut names: Vec<_> = pids.iter().map(|pid| self.name(*pid)).collect();
            names.sort();
            if names.is_empty() { "-".to_owned() } else { names.join(",") }
        };
        let links = names(&info.links);
        let watches = names(&info.monitors);
        let tolerates = self.tolerates_known && known::MONITORS_OUTLIVE_THEIR_OWNER;
        let counts = |watcher: &&Pid| !tolerates || self.alive.contains_key(watcher);
        let watched = names(&info.monitored_by.iter().filter(counts).copied().collect::<Vec<_>>());
        format!("alive {} {trap} links {links} watches {watches} watched {watched}", self.name(pid))
    }

    fn name(&self, pid: Pid) -> String {
        match self.names.get(&pid) {
            Some(name) => name.clone(),
            None => "outside".to_owned(),
        }
    }
}
