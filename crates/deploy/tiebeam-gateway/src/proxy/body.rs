//! The body of a proxied answer.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use axum::body::Body;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tiebeam_world::error_chain;

use crate::meter::RunningCall;
use crate::upload::Upload;

/// The body of an instance's answer. It fails if the answer is cut or idle for too long. Dropping it ends the call.
pub struct ProxyBody {
    body: Body,
    upload: Upload,
    idle_timeout: Duration,
    /// Runs while the body has nothing to read.
    idle: Option<BoxFuture<'static, ()>>,
    running: Option<RunningCall>,
}

impl ProxyBody {
    pub(super) fn new(body: Body, upload: Upload, idle_timeout: Duration, running: Option<RunningCall>) -> Self {
        // Only an upload that streams can still move.
        let upload = if upload.whole().is_some() { Upload::Whole(Bytes::new()) } else { upload };
        Self { body, upload, idle_timeout, idle: None, running }
    }
}

impl HttpBody for ProxyBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            this.idle = None;
            if let (Some(Ok(_)), Some(running)) = (&frame, &this.running) {
                running.count_piece();
            }
            // Only the text is kept. Hyper would pass on a code of HTTP/2 among the sources, which may say "no error".
            return Poll::Ready(frame).map_err(|error| io::Error::other(error_chain(&error)));
        }

        let timeout = this.idle_timeout;
        let idle = this.idle.get_or_insert_with(|| {
            let upload = this.upload.clone();
            async move { upload.stalled(tiebeam_world::now() + timeout, timeout).await }.boxed()
        });
        ready!(idle.poll_unpin(cx));

        this.idle = None;
        let reason = format!("the instance sent nothing for {timeout:?}");
        Poll::Ready(Some(Err(io::Error::new(io::ErrorKind::TimedOut, reason))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl fmt::Debug for ProxyBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProxyBody").finish_non_exhaustive()
    }
}
