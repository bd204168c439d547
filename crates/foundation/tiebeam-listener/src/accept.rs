//! Waits for the next connection, and tries again after errors.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

/// The pause after a connection could not be accepted, mostly because no file descriptor was free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Returns the next connection, and the address of its client. Cancel safe.
///
/// After an error it calls `on_failure`, which may free a file descriptor, and tries again 100 ms later. It logs the
/// first of these errors as "`clients` can't be accepted".
pub async fn accept(listener: &TcpListener, clients: &str, on_failure: impl FnMut()) -> (TcpStream, SocketAddr) {
    let Ok(accepted) = retry(|| listener.accept(), clients, on_failure, pending::<Infallible>()).await;
    accepted
}

/// As [`accept`], but returns none once `closed` has completed and no client waits.
pub async fn accept_until(
    listener: &TcpListener,
    clients: &str,
    closed: impl Future<Output = ()>,
) -> Option<(TcpStream, SocketAddr)> {
    retry(|| listener.accept(), clients, || (), closed).await.ok()
}

/// Repeats `attempt` until it succeeds. Fails with the output of `closed` if that completes while an attempt waits.
async fn retry<T, C, A: Future<Output = io::Result<T>>>(
    mut attempt: impl FnMut() -> A,
    clients: &str,
    mut on_failure: impl FnMut(),
    closed: impl Future<Output = C>,
) -> Result<T, C> {
    let mut closed = pin!(closed);
    let mut is_failing = false;

    loop {
        let error = tokio::select! {
            // Clients that have connected already are still served.
            biased;
            accepted = attempt() => match accepted {
                Ok(accepted) => return Ok(accepted),
                Err(error) => error,
            },
            output = &mut closed => return Err(output),
        };

        // The client disconnected before its connection was accepted.
        if matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset) {
            continue;
        }

        if !is_failing {
            tracing::error!(%error, "{clients} can't be accepted; trying again until they can");
            is_failing = true;
        }
        on_failure();
        tiebeam_world::sleep(ACCEPT_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// Returns how many failures are reported, and how much time passes, until a client is accepted after `errors`.
    async fn accept_after(errors: &[io::ErrorKind]) -> (usize, Duration) {
        let mut errors = errors.iter();
        let attempt = || match errors.next() {
            Some(kind) => ready(Err(io::Error::from(*kind))),
            None => ready(Ok(())),
        };

        let began = tiebeam_world::now();
        let mut failures = 0;
        assert_eq!(retry(attempt, "clients", || failures += 1, pending::<()>()).await, Ok(()));
        (failures, tiebeam_world::now().since(began))
    }

    #[tokio::test(start_paused = true)]
    async fn each_failure_is_reported_and_followed_by_a_pause() {
        assert_eq!(accept_after(&[io::ErrorKind::OutOfMemory; 3]).await, (3, 3 * ACCEPT_PAUSE));
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_has_left_causes_no_pause() {
        let errors = [io::ErrorKind::ConnectionAborted, io::ErrorKind::ConnectionReset];
        assert_eq!(accept_after(&errors).await, (0, Duration::ZERO));
    }

    #[tokio::test]
    async fn closed_listener_still_accepts_a_client_that_waits() {
        let waiting = || ready(io::Result::Ok(7));
        assert_eq!(retry(waiting, "clients", || (), ready(())).await, Ok(7));
    }

    #[tokio::test]
    async fn listener_accepts_until_it_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();

        let (_stream, from) = accept(&listener, "clients", || ()).await;
        assert_eq!(from, client.local_addr().unwrap());
        assert!(accept_until(&listener, "clients", ready(())).await.is_none());
    }
}
