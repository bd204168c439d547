//! Applies signals between related processes, and notifies them of an exit. None of this depends on the type of the
//! actor, so it is compiled once.

use tiebeam_wire::{Incarnation, NodeId};

use crate::process::Process;
use crate::signal::Signal;
use crate::{ExitKind, ExitReason, Pid, Ref, System};

/// What an exit signal does to its receiver.
#[derive(Debug, PartialEq, Eq)]
enum ExitAction {
    Ignore,
    Deliver,
    Exit(ExitReason),
}

/// Decides what an exit signal does. `traps` says whether the receiver traps exits, `is_own` whether it sent the signal
/// itself.
fn exit_action(traps: bool, is_own: bool, reason: &ExitReason, kind: ExitKind) -> ExitAction {
    match reason {
        // Only a kill that was sent explicitly is untrappable. A link passes on `Kill` as an ordinary reason.
        ExitReason::Kill if kind == ExitKind::Sent => ExitAction::Exit(ExitReason::Killed),
        _ if traps => ExitAction::Deliver,
        ExitReason::Normal if !is_own => ExitAction::Ignore,
        _ => ExitAction::Exit(reason.clone()),
    }
}

/// Applies a signal to the relations of `process`. Passes what its handlers must see to `queue`.
///
/// # Errors
/// The exit reason, if the signal ends the process.
pub(super) fn receive(
    process: &dyn Process,
    system: &System,
    signal: Signal,
    queue: &mut dyn FnMut(Signal),
) -> Result<(), ExitReason> {
    match signal {
        Signal::Link { from } => process.with_relations(|relations| relations.links.linked(from)),
        Signal::Unlink { from, id } => {
            process.with_existing_relations(|relations| relations.unlinked(from));
            system.send(from, Signal::UnlinkAck { from: process.pid(), id });
        }
        Signal::UnlinkAck { from, id } => {
            process.with_existing_relations(|relations| relations.links.acknowledged(from, id));
        }
        Signal::Exit { from, reason, kind } => return exit_signal(process, queue, from, reason, kind),
        Signal::Monitor { from, monitor } => {
            process.with_relations(|relations| relations.watchers.insert(monitor, from));
        }
        Signal::Demonitor { from, monitor } => demonitored(process, from, monitor),
        Signal::Down { from, monitor, reason } => down(process, queue, from, monitor, reason),
        Signal::Wait(waiter) => process.with_relations(|relations| {
            relations.waiters.retain(|waiter| !waiter.is_closed());
            relations.waiters.push(waiter);
        }),
        Signal::NodeDown { node, incarnation } => return node_down(process, queue, node, incarnation),
        Signal::Unanswered(_) | Signal::Inspect(_) | Signal::Timer { .. } | Signal::Stop { .. } => queue(signal),
    }
    Ok(())
}

fn exit_signal(
    process: &dyn Process,
    queue: &mut dyn FnMut(Signal),
    from: Pid,
    reason: ExitReason,
    kind: ExitKind,
) -> Result<(), ExitReason> {
    let traps_if_effective = process.with_existing_relations(|relations| {
        let takes_effect = kind == ExitKind::Sent || relations.links.broken(from, kind);
        takes_effect.then_some(relations.traps_exit)
    });
    // Without relations there are no links, and the actor doesn't trap exits.
    let Some(traps) = traps_if_effective.unwrap_or_else(|| (kind == ExitKind::Sent).then_some(false)) else {
        return Ok(());
    };
    match exit_action(traps, from == process.pid(), &reason, kind) {
        ExitAction::Ignore => {}
        ExitAction::Deliver => queue(Signal::Exit { from, reason, kind }),
        ExitAction::Exit(reason) => return Err(reason),
    }
    Ok(())
}

fn demonitored(process: &dyn Process, from: Pid, monitor: Ref) {
    process.with_existing_relations(|relations| {
        // Only the process that created a monitor can remove it.
        if relations.watchers.get(&monitor) == Some(&from) {
            relations.watchers.remove(&monitor);
        }
    });
}

fn down(process: &dyn Process, queue: &mut dyn FnMut(Signal), from: Pid, monitor: Ref, reason: ExitReason) {
    let fires = process.with_existing_relations(|relations| {
        // Unknown monitors, and monitors that fired before (for a lost connection and then for a late signal), are
        // ignored.
        let is_ours = relations.monitors.get(&monitor) == Some(&from);
        if is_ours {
            relations.monitors.remove(&monitor);
            relations.downs.insert(monitor);
        }
        is_ours
    });
    if fires == Some(true) {
        queue(Signal::Down { from, monitor, reason });
    }
}

fn node_down(
    process: &dyn Process,
    queue: &mut dyn FnMut(Signal),
    node: NodeId,
    incarnation: Incarnation,
) -> Result<(), ExitReason> {
    let lost = process.with_existing_relations(|relations| {
        relations.watchers.retain(|_, pid| (pid.node, pid.incarnation) != (node, incarnation));
        let lost = relations.monitors.iter().filter(|(_, pid)| (pid.node, pid.incarnation) == (node, incarnation));
        (lost.map(|(monitor, pid)| (*monitor, *pid)).collect::<Vec<_>>(), relations.links.lost(node, incarnation))
    });
    let (monitors, links) = lost.unwrap_or_default();
    for (monitor, pid) in monitors {
        down(process, queue, pid, monitor, ExitReason::NoConnection);
    }
    for from in links {
        // `links.lost` has already removed the link, so the signal must not depend on it.
        exit_signal(process, queue, from, ExitReason::NoConnection, ExitKind::Sent)?;
    }
    Ok(())
}

/// Notifies all processes that are related to `process` of its end.
pub(super) fn notify_of_exit(process: &dyn Process, system: &System, reason: &ExitReason) {
    let Some(relations) = process.lock_relations().take() else { return };
    let pid = process.pid();

    // Otherwise the monitored processes would keep the monitors until they end.
    for (monitor, to) in relations.monitors {
        system.send(to, Signal::Demonitor { from: pid, monitor });
    }

    for to in relations.links.active() {
        tracing::debug!(%pid, linked = %to, "reporting the end of an actor to a link");
        let exit = Signal::Exit { from: pid, reason: reason.clone(), kind: ExitKind::Link };
        system.send(to, exit);
    }

    for (monitor, to) in relations.watchers {
        if tiebeam_world::mutation("lose-monitor") {
            continue;
        }
        tracing::debug!(%pid, watcher = %to, %monitor, "reporting the end of an actor to a monitor");
        system.send(to, Signal::Down { from: pid, monitor, reason: reason.clone() });
    }

    for waiter in relations.waiters {
        waiter.send(reason.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table of the Erlang reference manual, "Receiving exit signals". Fails if a kill can be trapped, if a link
    /// turns a reason into a kill, or if a normal exit ends a linked process.
    #[test]
    fn exit_signals_have_the_same_effect_as_in_otp() {
        use ExitKind::{Link, Sent};
        use ExitReason::{Kill, Killed, Normal, Shutdown};
        let cases = [
            (false, false, Normal, Link, ExitAction::Ignore),
            (false, false, Normal, Sent, ExitAction::Ignore),
            (false, true, Normal, Sent, ExitAction::Exit(Normal)),
            (true, false, Normal, Link, ExitAction::Deliver),
            (true, true, Normal, Sent, ExitAction::Deliver),
            (false, false, Shutdown, Link, ExitAction::Exit(Shutdown)),
            (true, false, Shutdown, Sent, ExitAction::Deliver),
            (false, false, Kill, Sent, ExitAction::Exit(Killed)),
            (true, false, Kill, Sent, ExitAction::Exit(Killed)),
            (false, false, Kill, Link, ExitAction::Exit(Kill)),
            (true, false, Kill, Link, ExitAction::Deliver),
        ];
        for (traps, is_own, reason, kind, action) in cases {
            assert_eq!(exit_action(traps, is_own, &reason, kind), action, "{traps} {is_own} {reason} {kind:?}");
        }
    }
}
