//! Follows a stream across restarts of its node.

use std::time::Duration;

use anyhow::Result;
use serde::de::DeserializeOwned;
use tiebeam_admin_client::{Answer, ErrorKind, EventStream};
use tiebeam_api::Operation;

use super::Node;
use crate::output::warn;

/// How often in a row, and after which pause, a broken stream is opened again. Then the command fails.
const RECONNECTS_MAX: u32 = 60;
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

impl Node {
    /// Passes each item of a stream to `handle`, which returns the request that continues after that item. Returns only
    /// with an error.
    pub(crate) fn follow<O, T>(&self, mut request: O, mut handle: impl FnMut(O, T) -> Result<O>) -> Result<()>
    where
        O: Operation<Answer: Answer<Value = EventStream<T>>> + Clone,
        T: DeserializeOwned,
    {
        let mut stream = self.send(request.clone())?;
        loop {
            match self.next_event(&mut stream) {
                Ok(Some(item)) => request = handle(request, item)?,
                Err(error) if error.kind() == ErrorKind::UnexpectedAnswer => return Err(self.explain(&error)),
                Ok(None) | Err(_) => {
                    warn(&format!("{} has ended the stream; connecting again", self.name()));
                    stream = self.reconnect(&request)?;
                }
            }
        }
    }

    /// Opens a stream again, at another node if the client knows one.
    pub(crate) fn reconnect<O: Operation<Answer: Answer> + Clone>(
        &self,
        request: &O,
    ) -> Result<<O::Answer as Answer>::Value> {
        use ErrorKind::{NoAnswer, NotFound, Unavailable, Unreachable};
        let mut failures = 0;
        loop {
            self.runtime.block_on(async { tiebeam_world::sleep(RECONNECT_PAUSE).await });
            match self.try_send(request.clone()) {
                // A node that has just started may not know yet the node that the request names.
                Err((Unreachable | NoAnswer | Unavailable | NotFound, _)) if failures < RECONNECTS_MAX => failures += 1,
                result => return result.map_err(|(_, error)| error),
            }
        }
    }
}
