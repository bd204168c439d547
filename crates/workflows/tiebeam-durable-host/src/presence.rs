//! Lists a browser as present while it follows an actor, and tells it who comes and goes.

use axum::response::sse::Event;
use futures::{Stream, stream};
use tiebeam_actor::{Actor, Addr, Ctx, ExitReason, System};
use tiebeam_admin::Problem;
use tiebeam_cluster::Cluster;
use tiebeam_cluster::presence::{PresenceEvent, PresenceEvents};
use tiebeam_rights::ActorGrant;

/// The process that stands for one connection, since presence tracks processes.
struct Visitor;

/// Ends the visitor when it is dropped.
struct Visit {
    system: System,
    visitor: Addr<Visitor>,
}

impl Actor for Visitor {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self)
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.system.exit(self.visitor.pid(), ExitReason::Shutdown);
    }
}

/// Returns an event `joined` for each connection that is present or comes, and `left` for each that goes. The caller is
/// present until the stream is dropped.
pub(crate) async fn join(
    system: &System,
    cluster: &Cluster,
    grant: &ActorGrant,
) -> Result<impl Stream<Item = Event> + Send + use<>, Problem> {
    let topic = cluster.presence().topic(format!("{}/{}", grant.kind, grant.key));
    let changes = topic.events().map_err(Problem::unavailable)?;

    let visitor = system.spawn::<Visitor>(()).await.map_err(Problem::unavailable)?;
    let visit = Visit { system: system.clone(), visitor };
    topic.track(&grant.caller, &visit.visitor, &()).map_err(Problem::unavailable)?;
    Ok(stream::unfold((changes, visit), next_event))
}

async fn next_event((mut changes, visit): (PresenceEvents, Visit)) -> Option<(Event, (PresenceEvents, Visit))> {
    let (name, entry) = loop {
        match changes.next().await? {
            PresenceEvent::Joined(entry) => break ("joined", entry),
            PresenceEvent::Left(entry) => break ("left", entry),
            PresenceEvent::Updated { .. } => {}
        }
    };
    let caller = serde_json::Value::from(entry.key).to_string();
    Some((Event::default().event(name).data(caller), (changes, visit)))
}
