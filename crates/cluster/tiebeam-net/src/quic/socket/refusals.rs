//! Reads the system's reports about datagrams that reached a closed port (ICMP, ip(7) `IP_RECVERR`). They reveal a
//! killed process long before the idle timeout. Supported on Linux only.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use super::notifier::ReadinessNotifier;

/// How many bytes identify a datagram. Even the shortest one has them, and most of them are encrypted.
pub(crate) const QUOTE_BYTES: usize = 24;

/// A report that a datagram has reached a closed port. Anybody can send one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClosedPort {
    pub(crate) address: SocketAddr,
    /// The start of that datagram, if the report has it.
    pub(crate) quote: Option<[u8; QUOTE_BYTES]>,
}

#[cfg(target_os = "linux")]
pub(super) fn enable(socket: &UdpSocket) -> io::Result<()> {
    use nix::sys::socket::{setsockopt, sockopt};

    if socket.local_addr()?.is_ipv4() {
        return Ok(setsockopt(socket, sockopt::Ipv4RecvErr, &true)?);
    }

    // Reports from IPv4 peers need this option on an IPv6 socket too. They then arrive with mapped addresses.
    if let Err(error) = setsockopt(socket, sockopt::Ipv4RecvErr, &true) {
        tracing::debug!(%error, "closed ports of IPv4 peers won't be reported: the system refuses the option");
    }
    Ok(setsockopt(socket, sockopt::Ipv6RecvErr, &true)?)
}

/// Returns the next report. Cancel safe.
#[cfg(target_os = "linux")]
pub(super) async fn next(socket: &UdpSocket, failed: &ReadinessNotifier) -> ClosedPort {
    loop {
        match take(socket) {
            Ok(Some(report)) => return report,
            Ok(None) => {}
            Err(_) if std::future::poll_fn(|cx| failed.poll_fired(cx)).await.is_ok() => {}
            Err(_) => return std::future::pending().await,
        }
    }
}

/// Removes one error from the socket's queue. Returns it if it reports a closed port.
#[cfg(target_os = "linux")]
fn take(socket: &UdpSocket) -> io::Result<Option<ClosedPort>> {
    use std::os::fd::AsRawFd;

    use nix::errno::Errno;
    use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg};

    let mut datagram = [0; QUOTE_BYTES];
    let mut control = [0; 512];
    let mut parts = [io::IoSliceMut::new(&mut datagram)];
    let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
    let message = recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut control), flags)?;
    let is_refusal = message.cmsgs().is_ok_and(|mut messages| {
        messages.any(|message| match message {
            ControlMessageOwned::Ipv4RecvErr(error, _) => error.ee_errno == Errno::ECONNREFUSED as u32,
            ControlMessageOwned::Ipv6RecvErr(error, _) => error.ee_errno == Errno::ECONNREFUSED as u32,
            _ => false,
        })
    });
    let address = message.address.filter(|_| is_refusal).and_then(|to| {
        let v4 = to.as_sockaddr_in().map(|to| SocketAddr::from((to.ip(), to.port())));
        v4.or_else(|| to.as_sockaddr_in6().map(|to| SocketAddr::from((to.ip(), to.port()))))
    });
    let quote = (message.bytes >= QUOTE_BYTES).then_some(datagram);
    Ok(address.map(|address| ClosedPort { address, quote }))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn enable(_: &UdpSocket) -> io::Result<()> {
    Ok(())
}

#[cfg(not(target_os = "linux"))]
pub(super) async fn next(_: &UdpSocket, _: &ReadinessNotifier) -> ClosedPort {
    std::future::pending().await
}
