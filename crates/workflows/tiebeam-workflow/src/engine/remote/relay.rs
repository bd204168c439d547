//! Stands at the leader for an instance that runs on a host.

use std::time::Duration;

use tiebeam_actor::{Actor, Addr, CallError, Ctx, ExitReason, Handler, Info, MessageTable, Pid};
use tokio::sync::watch;

use super::host::CodeHost;
use super::hosted::HostedInstance;
use super::message::{InboxChanged, Progress, RunInstance, WriteRecord};
use crate::command::Reply;
use crate::dispatcher::Dispatcher;
use crate::engine::instance::InstanceArgs;
use crate::engine::parked::{Parked, Parking};
use crate::engine::recorder::Recorder;
use crate::event::Event;
use crate::partition::{Inbox, JournalSize, LoadedInstance};
use crate::waiting_parents::{WaitingParentGuard, WaitingParents};
use crate::wf::Record;

/// How long a host may take to accept an instance.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Ends as the actor of a local instance does: normally unless the instance must be loaded again.
pub(in crate::engine) struct Relay {
    recorder: Recorder,
    host: Pid,
    parking: Option<Parking>,
    parents: WaitingParents,
    waiting_guard: Option<WaitingParentGuard>,
}

struct HandOver {
    host: Addr<CodeHost>,
    dispatcher: Dispatcher,
    load: LoadedInstance,
    size: JournalSize,
    is_parked: bool,
    inbox: watch::Receiver<Inbox>,
}

impl Actor for Relay {
    type Args = (Box<InstanceArgs>, Addr<CodeHost>);

    async fn init((args, host): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let recorder = Recorder { node: host.pid().node.0, ..args.recorder() };
        // The supervisor waits for `init`, and must not wait for the host.
        let dispatcher = args.registry.dispatcher().clone();
        let InstanceArgs { load, journal_size: size, parked, parking, inbox, waiting, .. } = *args;
        let relay = Self { recorder, host: host.pid(), parking, parents: waiting, waiting_guard: None };
        ctx.continue_with(HandOver { host, dispatcher, load, size, is_parked: parked.is_some(), inbox });
        Ok(relay)
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        if let Info::Down { reason, .. } = info {
            self.reload(&format!("it was lost: {reason}"), ctx);
        }
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<WriteRecord>(1).cast::<Progress>(2).unchecked()
    }
}

impl Handler<HandOver> for Relay {
    type Reply = ();

    async fn handle(&mut self, hand_over: HandOver, ctx: &mut Ctx<Self>) {
        let HandOver { host, dispatcher, load, size, is_parked, mut inbox } = hand_over;
        let id = self.recorder.id.clone();
        let term = self.recorder.term;
        let LoadedInstance { start, journal, woken_ms, .. } = load;

        let events = journal.events().iter().map(Event::approximate_bytes);
        let messages = load.inbox.messages().iter().map(|received| received.message.approximate_bytes());
        let _turn = dispatcher.turn_to_hand_over(start.input.len() + events.chain(messages).sum::<usize>()).await;

        let journal = (!is_parked).then_some(journal);
        let size = (size.events, size.bytes as u64);
        let instance = RunInstance { relay: ctx.pid(), id, term, start, journal, size, inbox: load.inbox, woken_ms };
        let hosted = match host.call(instance).timeout(HAND_OVER_TIMEOUT).await {
            Ok(Some(hosted)) => ctx.system().addr::<HostedInstance>(hosted),
            Ok(None) => return self.reload("the node stops, or has dropped the parked run", ctx),
            Err(error) => {
                if matches!(error, CallError::TooLarge | CallError::Incompatible) {
                    tracing::warn!(
                        instance = self.recorder.id,
                        node = self.recorder.node,
                        %error,
                        "workflow can't be handed to a node with its code"
                    );
                }
                return self.reload(&error.to_string(), ctx);
            }
        };

        ctx.monitor(hosted.pid());
        ctx.spawn_task(async move {
            while inbox.changed().await.is_ok() {
                let changed = InboxChanged(inbox.borrow_and_update().clone());
                hosted.cast(changed).await;
            }
        });
    }
}

impl Handler<WriteRecord> for Relay {
    type Reply = Result<Reply, String>;

    /// Waits for the outcome, so that no record is in flight when the loss of the host leads to the next run.
    async fn handle(&mut self, record: WriteRecord, _: &mut Ctx<Self>) -> Self::Reply {
        let WriteRecord { position, events, received, sleep } = record;
        self.parents.regain_permit().await;
        let reply = self.recorder.write(Record { position, events, received, sleep }).await;
        if let (Ok(Reply::Recorded { position }), Some(_)) = (&reply, sleep)
            && let Some(parking) = self.parking.take()
        {
            parking.park(Parked::Host(self.host), *position, &self.recorder.clock);
        }
        reply.map_err(|unknown| unknown.0)
    }
}

impl Handler<Progress> for Relay {
    type Reply = ();

    async fn handle(&mut self, progress: Progress, ctx: &mut Ctx<Self>) {
        match progress {
            Progress::WaitsForChildren => {
                self.waiting_guard.get_or_insert_with(|| self.parents.begin());
            }
            Progress::WaitsForOwnWorkflow => {
                self.waiting_guard.get_or_insert_with(|| self.parents.begin()).release_permit();
            }
            Progress::Continues => self.waiting_guard = None,
            Progress::Ended => ctx.stop(ExitReason::Normal),
            Progress::MustReload(why) => {
                self.recorder.mismatch.run_stopped(&why);
                self.reload(&why, ctx);
            }
        }
    }
}

impl Relay {
    /// Ends without a crash report: hosts come and go, and each has many instances.
    fn reload(&self, why: &str, ctx: &mut Ctx<Self>) {
        tracing::debug!(instance = self.recorder.id, node = self.recorder.node, why, "hosted instance has stopped");
        ctx.stop(ExitReason::Shutdown);
    }
}
