mod notifier;
mod refusals;

use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use tiebeam_world::ReadMostly;

use notifier::{Readiness, ReadinessNotifier};
pub(crate) use refusals::{ClosedPort, QUOTE_BYTES};

/// Sends and receives datagrams: the system's UDP socket, or a simulated one.
pub(crate) trait Socket: Send + Sync + fmt::Debug + 'static {
    /// Returns the address to which the socket is bound.
    ///
    /// # Errors
    /// The error of the operating system.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Sends one or several datagrams to one address, without waiting.
    ///
    /// # Errors
    /// `WouldBlock` if the socket is full; then nothing was sent. Otherwise the error of the operating system.
    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()>;

    /// Receives datagrams without waiting. Returns how many buffers were filled.
    ///
    /// # Errors
    /// `WouldBlock` if there are none. Otherwise the error of the operating system.
    fn receive(&self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> io::Result<usize>;

    /// Receives like `receive`, for a thread that polls repeatedly. In simulations this isn't supported, because time
    /// doesn't pass while a thread polls.
    fn receive_now(&self, _: &mut [IoSliceMut<'_>], _: &mut [RecvMeta]) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Lets [`Socket::poll_readable`] report once that datagrams are available. After that it needn't report more
    /// until it is armed again.
    fn arm(&self) {}

    /// Waits until datagrams may be available. Only one task may wait.
    fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Waits until the socket may have room. Only one task may wait.
    fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Waits for a report that the port at a destination is closed. The report may be forged. Only one task may wait.
    fn refused(&self) -> BoxFuture<'_, ClosedPort> {
        std::future::pending().boxed()
    }

    /// Returns how many datagrams of equal size one call of `send` accepts.
    fn segments_max(&self) -> usize {
        1
    }

    /// Returns whether the network may fragment datagrams, which prevents MTU discovery.
    fn may_fragment(&self) -> bool {
        false
    }

    /// Frees the port. Afterwards nothing is received, and sent datagrams are lost.
    fn close(&self);
}

/// How many errors of earlier datagrams may precede a successful send: several may arrive in the meantime.
const REPORTS_MAX: usize = 4;

/// The system's UDP socket.
#[derive(Debug)]
pub(crate) struct UdpSocket {
    address: SocketAddr,
    state: UdpSocketState,
    /// `None` after [`Socket::close`]. Handles of a stopped node may keep this value alive for any time.
    open: ReadMostly<Option<OpenSocket>>,
}

/// Everything that refers to the socket's file descriptor.
#[derive(Debug)]
struct OpenSocket {
    socket: Arc<std::net::UdpSocket>,
    readable: ReadinessNotifier,
    writable: ReadinessNotifier,
    failed: ReadinessNotifier,
}

impl UdpSocket {
    /// Creates the socket. Must be called within a tokio runtime.
    pub(crate) fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        refusals::enable(&socket)?;
        let socket = Arc::new(socket);
        let notifier = |readiness| ReadinessNotifier::new(&socket, readiness);
        let readable = notifier(Readiness::Readable)?;
        let writable = notifier(Readiness::Writable)?;
        let failed = notifier(Readiness::Failed)?;
        let address = socket.local_addr()?;
        Ok(Self { address, state, open: ReadMostly::new(Some(OpenSocket { socket, readable, writable, failed })) })
    }

    /// Polls the socket. A closed one is never ready.
    fn poll_open<T>(&self, poll: impl FnOnce(&OpenSocket) -> Poll<T>) -> Poll<T> {
        self.open.read().as_ref().map_or(Poll::Pending, poll)
    }
}

impl Socket for UdpSocket {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let open = self.open.read();
        let Some(OpenSocket { socket, .. }) = &*open else { return Ok(()) };
        // An error may belong to an earlier datagram, possibly to another destination, and is returned instead of
        // sending this one (ip(7), `IP_RECVERR`). Each error is returned once, and its type doesn't tell which
        // datagram it belongs to. A persistent error occurs again.
        for _ in 0..REPORTS_MAX {
            match self.state.try_send((&**socket).into(), transmit) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {}
                sent => return sent,
            }
        }
        self.state.try_send((&**socket).into(), transmit)
    }

    fn receive(&self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> io::Result<usize> {
        let open = self.open.read();
        let Some(OpenSocket { socket, .. }) = &*open else { return Err(io::ErrorKind::WouldBlock.into()) };
        self.state.recv((&**socket).into(), buffers, metas)
    }

    fn receive_now(&self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> io::Result<usize> {
        self.receive(buffers, metas)
    }

    fn arm(&self) {
        if let Some(open) = &*self.open.read() {
            open.readable.arm();
        }
    }

    fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_open(|open| open.readable.poll_fired(cx))
    }

    fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_open(|open| {
            open.writable.arm();
            open.writable.poll_fired(cx)
        })
    }

    fn refused(&self) -> BoxFuture<'_, ClosedPort> {
        // The future has no state of its own, so each poll can use a new one and needn't keep the lock.
        std::future::poll_fn(|cx| self.poll_open(|open| pin!(refusals::next(&open.socket, &open.failed)).poll(cx)))
            .boxed()
    }

    fn segments_max(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    fn close(&self) {
        *self.open.write() = None;
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::net::Ipv4Addr;
    use std::process::Command;

    use super::*;

    /// Set within a network namespace that was created for the test.
    const NETWORK: &str = "TIEBEAM_TEST_NETWORK";
    /// A network link without a responding machine on the other side.
    const MAKE_NETWORK: &str = "ip link set lo up && ip link add near type veth peer name far \
        && ip address add 10.99.0.1/24 dev near && ip link set near up && ip link set far up && exec \"$@\"";

    fn transmit(destination: SocketAddr, contents: &[u8]) -> Transmit<'_> {
        Transmit { destination, ecn: None, contents, segment_size: None, src_ip: None }
    }

    /// A dead machine must not affect connections to others: the system reports its error with the next send, whatever
    /// the destination (ip(7), `IP_RECVERR`).
    #[tokio::test]
    async fn datagram_after_one_to_a_dead_machine_is_sent() {
        if std::env::var_os(NETWORK).is_some() {
            return send_after_one_to_a_dead_machine().await;
        }
        let in_network = |command: &[&std::ffi::OsStr]| {
            let mut inner = Command::new("unshare");
            inner.args(["--map-root-user", "--net", "sh", "-c", MAKE_NETWORK, "sh"]).args(command).env(NETWORK, "1");
            inner.output()
        };
        if !in_network(&["true".as_ref()]).is_ok_and(|output| output.status.success()) {
            println!("not tested: a network namespace can't be created here");
            return;
        }
        let test = std::env::current_exe().unwrap();
        let name = "quic::socket::tests::datagram_after_one_to_a_dead_machine_is_sent";
        let output = in_network(&[test.as_os_str(), "--exact".as_ref(), name.as_ref()]).unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "the test has another name");
    }

    async fn send_after_one_to_a_dead_machine() {
        let sender = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        sender.set_nonblocking(true).unwrap();
        let sender = UdpSocket::new(sender).unwrap();
        let healthy = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        healthy.set_read_timeout(Some(std::time::Duration::from_secs(10))).unwrap();
        let dead = SocketAddr::from(([10, 99, 0, 2], 4400));
        sender.send(&transmit(dead, b"is anybody there")).unwrap();
        // The error is reported after address resolution has failed.
        std::future::poll_fn(|cx| sender.poll_open(|open| open.failed.poll_fired(cx))).await.unwrap();
        let sent = sender.send(&transmit(healthy.local_addr().unwrap(), b"hello"));
        assert!(sent.is_ok(), "{sent:?}");
        let mut buffer = [0; 16];
        assert_eq!(healthy.recv(&mut buffer).unwrap(), 5);
    }
}
