//! The built-in durable actor that holds what one workflow instance emits. Every engine has its code.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::actor::{Durable, Method, Migrate, reply};
use crate::effects::ActorId;
use crate::json::{ArgumentReader, Rejection};
use crate::runner::DurableCode;
use crate::tx::{Envelope, Tx, emit_json, notify_json};

/// No kind of a user has a dot.
pub(crate) const STREAM_KIND: &str = "tiebeam.workflow";
pub(crate) static STREAM_CODE: DurableCode = DurableCode::of::<WorkflowStream>();

/// Takes `step`, and `event` as a string with JSON.
pub(crate) const EMIT: &str = "emit";
/// Takes `notices`, a list of such strings.
pub(crate) const NOTIFY: &str = "notify";

/// It has one row for each step that has emitted, so that a step which runs again adds nothing, however late.
#[derive(Default, Serialize, Deserialize)]
struct WorkflowStream {}

/// Returns the actor of an instance. A later instance with the same id has another one.
pub(crate) fn stream_of(id: &str, started_ms: i64) -> ActorId {
    ActorId::new(STREAM_KIND, format!("{started_ms}/{id}"))
}

/// Returns the id and the start of the instance whose actor has `key`.
pub(crate) fn instance_of(key: &str) -> Option<(&str, i64)> {
    let (started_ms, id) = key.split_once('/')?;
    Some((id, started_ms.parse().ok()?))
}

impl Durable for WorkflowStream {
    const KIND: &'static str = STREAM_KIND;
    const VERSION: u32 = 1;
    const METHODS: &'static [Method] =
        &[Method { name: EMIT, is_read: false, http: None }, Method { name: NOTIFY, is_read: true, http: None }];
    const EVENTS_TOPIC: Option<&'static str> = None;
    const FOLD: Option<fn(&mut Self, Value)> = None;
    const MIGRATE: Option<Migrate<Self>> = None;

    type Event = Value;
    type Ref = ();
    type Sender<'a> = Envelope<'a>;

    fn handle(&mut self, tx: &mut Tx<Self>, method: &str, arguments: &str) -> Result<String, Rejection> {
        if method == NOTIFY {
            for notice in ArgumentReader::new(arguments, &["notices"])?.get::<Vec<String>>("notices")? {
                notify_json(tx, notice);
            }
            return reply(());
        }

        let arguments = ArgumentReader::new(arguments, &["step", "event"])?;
        let step: String = arguments.get("step")?;
        if tx.row::<bool>(&step).is_none() {
            tx.put_row(step, &true);
            emit_json(tx, arguments.get("event")?);
        }
        reply(())
    }
}
