//! The request that sets one key.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;

use super::{Kv, KvError, Lease};
use crate::txn::{Op, Revision};

/// The future of [`Kv::put`].
#[must_use = "a key is set only when this is awaited"]
pub struct Put<'a> {
    kv: &'a Kv,
    op: Option<Op>,
    sent: Option<BoxFuture<'a, Result<Revision, KvError>>>,
}

/// A value for [`Kv::put`]: anything that converts into `Bytes`, or a reference to text or bytes, which are copied.
/// Write `&text` if `text` is a `&str` or a `&[u8]` that isn't static.
///
/// The compiler infers `How`, which only keeps the implementations from overlapping.
pub trait PutValue<How> {
    /// Returns the bytes.
    fn into_bytes(self) -> Bytes;
}

impl<T: Into<Bytes>> PutValue<Bytes> for T {
    fn into_bytes(self) -> Bytes {
        self.into()
    }
}

impl<T: AsRef<[u8]>> PutValue<[u8; 0]> for &T {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self.as_ref())
    }
}

impl Kv {
    /// Sets `key`, whether or not it exists, and returns the revision of the change.
    ///
    /// # Errors
    /// Fails as [`Kv::txn`] does.
    pub fn put<How>(&self, key: &str, value: impl PutValue<How>) -> Put<'_> {
        Put { kv: self, op: Some(Op::put(key, value.into_bytes())), sent: None }
    }
}

impl Put<'_> {
    /// Attaches the key to a lease, so that it is deleted when the lease ends.
    ///
    /// # Panics
    /// If the future was polled before.
    pub fn lease(mut self, lease: &Lease) -> Self {
        let Some(Op::Put { lease: attached, .. }) = &mut self.op else { panic!("the key is being set already") };
        *attached = Some(lease.id());
        self
    }
}

impl Future for Put<'_> {
    type Output = Result<Revision, KvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(op) = self.op.take() {
            self.sent = Some(Box::pin(self.kv.commit_op(op)));
        }
        self.sent.as_mut().expect("the first poll has sent it").as_mut().poll(cx)
    }
}

impl fmt::Debug for Put<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Put").finish_non_exhaustive()
    }
}
