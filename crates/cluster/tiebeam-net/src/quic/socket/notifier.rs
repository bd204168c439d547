//! Reports once that a socket is ready, and then nothing until it is armed again.
//!
//! Tokio registers sockets for all events. So the system wakes a thread for each received datagram, and for each sent
//! one that makes room, even if another thread is about to poll anyway. To avoid that, this module puts an epoll
//! instance with `EPOLLONESHOT` (epoll(7)) between the socket and tokio. On systems without epoll, tokio is used
//! directly.

use std::io;
use std::net::UdpSocket;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The event to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    Readable,
    Writable,
    /// The socket's error queue has an entry.
    Failed,
}

#[cfg(target_os = "linux")]
pub(super) use linux::ReadinessNotifier;

#[cfg(target_os = "linux")]
mod linux {
    #![expect(unsafe_code, reason = "registering with tokio requires that the descriptor stays open")]

    use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};

    use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
    use tokio::io::unix::AsyncFd;

    use super::{Arc, Context, Poll, Readiness, UdpSocket, io, ready};

    #[derive(Debug)]
    pub(in super::super) struct ReadinessNotifier {
        epoll: AsyncFd<EpollFd>,
        socket: Arc<UdpSocket>,
        flags: EpollFlags,
    }

    #[derive(Debug)]
    struct EpollFd(Epoll);

    impl AsRawFd for EpollFd {
        fn as_raw_fd(&self) -> RawFd {
            self.0.0.as_raw_fd()
        }
    }

    impl AsFd for EpollFd {
        fn as_fd(&self) -> BorrowedFd<'_> {
            self.0.0.as_fd()
        }
    }

    impl ReadinessNotifier {
        /// Creates a notifier that isn't armed, except one for errors, which always is. Must be called within a tokio
        /// runtime.
        pub(in super::super) fn new(socket: &Arc<UdpSocket>, readiness: Readiness) -> io::Result<Self> {
            let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
            let (flags, initial_flags) = match readiness {
                Readiness::Readable => (EpollFlags::EPOLLIN, EpollFlags::EPOLLONESHOT),
                Readiness::Writable => (EpollFlags::EPOLLOUT, EpollFlags::EPOLLONESHOT),
                // An error remains until the next send or receive, and would be reported repeatedly.
                Readiness::Failed => (EpollFlags::EPOLLERR, EpollFlags::EPOLLET),
            };
            epoll.add(socket, EpollEvent::new(initial_flags, 0))?;
            // SAFETY: `EpollFd` has one file descriptor, which stays open and the same until it is dropped.
            let epoll = unsafe { AsyncFd::register(EpollFd(epoll)) }?;
            Ok(Self { epoll, socket: Arc::clone(socket), flags })
        }

        /// Arms the notifier for one report. If the socket is ready already, it reports at once.
        pub(in super::super) fn arm(&self) {
            let mut event = EpollEvent::new(self.flags | EpollFlags::EPOLLONESHOT, 0);
            if let Err(error) = self.epoll.get_ref().0.modify(&self.socket, &mut event) {
                tracing::error!(%error, "socket can't be watched");
            }
        }

        /// Waits for the report. Only one task may wait.
        pub(in super::super) fn poll_fired(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            loop {
                let mut guard = ready!(self.epoll.poll_read_ready(cx))?;
                let fired = guard.get_inner().0.wait(&mut [EpollEvent::empty()], EpollTimeout::ZERO)?;
                guard.clear_ready();
                if fired > 0 {
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) use fallback::ReadinessNotifier;

#[cfg(not(target_os = "linux"))]
mod fallback {
    use super::{Arc, Context, Poll, Readiness, UdpSocket, io, ready};

    #[derive(Debug)]
    pub(in super::super) struct ReadinessNotifier {
        socket: tokio::net::UdpSocket,
        readiness: Readiness,
    }

    impl ReadinessNotifier {
        pub(in super::super) fn new(socket: &Arc<UdpSocket>, readiness: Readiness) -> io::Result<Self> {
            Ok(Self { socket: tokio::net::UdpSocket::from_std(socket.try_clone()?)?, readiness })
        }

        #[expect(clippy::unused_self, reason = "the Linux version uses `self`")]
        pub(in super::super) fn arm(&self) {}

        pub(in super::super) fn poll_fired(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            let would_block = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
            match self.readiness {
                Readiness::Readable => {
                    ready!(self.socket.poll_recv_ready(cx))?;
                    let _ = self.socket.try_io(tokio::io::Interest::READABLE, would_block);
                }
                Readiness::Writable => {
                    ready!(self.socket.poll_send_ready(cx))?;
                    let _ = self.socket.try_io(tokio::io::Interest::WRITABLE, would_block);
                }
                Readiness::Failed => return Poll::Pending,
            }
            Poll::Ready(Ok(()))
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use futures::poll;

    use super::*;

    async fn fired(notifier: &ReadinessNotifier) {
        std::future::poll_fn(|cx| notifier.poll_fired(cx)).await.expect("epoll works");
    }

    /// It must neither report each datagram, which it exists to prevent, nor miss those that arrived before.
    #[tokio::test]
    async fn notifier_fires_once_each_time_it_is_armed() {
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
        receiver.set_nonblocking(true).unwrap();
        let to = receiver.local_addr().unwrap();
        let receiver = Arc::new(receiver);
        let notifier = ReadinessNotifier::new(&receiver, Readiness::Readable).unwrap();

        // On loopback, `send_to` returns after delivery, so that any report would have arrived by now.
        sender.send_to(b"1", to).unwrap();
        tokio::task::yield_now().await;
        assert!(poll!(std::pin::pin!(fired(&notifier))).is_pending(), "it isn't armed");

        notifier.arm();
        fired(&notifier).await;

        sender.send_to(b"2", to).unwrap();
        tokio::task::yield_now().await;
        assert!(poll!(std::pin::pin!(fired(&notifier))).is_pending(), "it has fired already");

        for _ in 0..2 {
            receiver.recv(&mut [0; 1]).unwrap();
        }
        notifier.arm();
        tokio::task::yield_now().await;
        assert!(poll!(std::pin::pin!(fired(&notifier))).is_pending(), "no datagram is waiting");

        sender.send_to(b"3", to).unwrap();
        fired(&notifier).await;
    }
}
