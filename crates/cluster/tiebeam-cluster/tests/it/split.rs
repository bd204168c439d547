//! Two nodes that only reach each other through relays, which a test can interrupt.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tiebeam_cluster::Config;
use tiebeam_wire::Role;
use tokio::net::UdpSocket;

use crate::host::{Host, WAIT, all_joined, claim_address, config};

/// Two connected nodes.
pub(crate) struct Pair {
    pub(crate) one: Host,
    pub(crate) two: Host,
    cut: Arc<AtomicBool>,
}

impl Pair {
    pub(crate) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    pub(crate) async fn start_with(change: impl Fn(&mut Config)) -> Self {
        Self::start_as([Role::Core; 2], change).await
    }

    pub(crate) async fn start_as(roles: [Role; 2], change: impl Fn(&mut Config)) -> Self {
        let cut = Arc::new(AtomicBool::new(false));
        let mut hosts = Vec::new();
        let mut seeds = Vec::new();
        for (node, role) in (1..).zip(roles) {
            let front = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let mut config = config(node, role, &seeds);
            config.dial_backoff.max = Duration::from_millis(200);
            config.net.advertise = Some(front.local_addr().unwrap());
            seeds.push(front.local_addr().unwrap());
            let listen = claim_address();
            config.net.listen = listen;
            change(&mut config);
            drop(tiebeam_world::spawn("test.relay", relay(front, listen, Arc::clone(&cut))));
            hosts.push(Host::start(config).await.unwrap());
        }
        let two = hosts.pop().unwrap();
        let one = hosts.pop().unwrap();
        all_joined(&[&one, &two]).await;
        Self { one, two, cut }
    }

    /// Interrupts the network between the nodes, and waits until both have noticed.
    pub(crate) async fn cut(&self) {
        self.cut.store(true, Ordering::SeqCst);
        let alone = |host: &Host| host.cluster.members().iter().filter(|member| member.live).count() == 1;
        WAIT.until_true("both to be alone", || alone(&self.one) && alone(&self.two)).await;
    }

    /// Restores the network, and waits until the nodes are connected.
    pub(crate) async fn heal(&self) {
        self.cut.store(false, Ordering::SeqCst);
        all_joined(&[&self.one, &self.two]).await;
    }
}

/// Forwards packets between the clients of `front` and `target`, unless `cut` is set.
async fn relay(front: UdpSocket, target: SocketAddr, cut: Arc<AtomicBool>) {
    let front = Arc::new(front);
    let mut backs = BTreeMap::<SocketAddr, Arc<UdpSocket>>::new();
    let mut packet = vec![0; 65_536];
    loop {
        let Ok((size, from)) = front.recv_from(&mut packet).await else { continue };
        if let Entry::Vacant(vacant) = backs.entry(from) {
            let back = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
            drop(tiebeam_world::spawn(
                "test.relay",
                relay_replies(Arc::clone(&back), Arc::clone(&front), from, Arc::clone(&cut)),
            ));
            vacant.insert(back);
        }
        if !cut.load(Ordering::SeqCst) {
            let _ = backs[&from].send_to(&packet[..size], target).await;
        }
    }
}

async fn relay_replies(back: Arc<UdpSocket>, front: Arc<UdpSocket>, to: SocketAddr, cut: Arc<AtomicBool>) {
    let mut packet = vec![0; 65_536];
    loop {
        let Ok((size, _)) = back.recv_from(&mut packet).await else { continue };
        if !cut.load(Ordering::SeqCst) {
            let _ = front.send_to(&packet[..size], to).await;
        }
    }
}
