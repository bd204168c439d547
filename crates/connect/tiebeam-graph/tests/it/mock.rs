//! A server that speaks enough Bolt 4.4 to answer each statement with one row, and to fail on demand.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};

use serde_json::json;
use tiebeam_graph::{Graph, Graphs};
use tiebeam_world::TaskGuard;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::settings::Memory;

pub(crate) const HELLO: u8 = 0x01;
pub(crate) const RUN: u8 = 0x10;
pub(crate) const COMMIT: u8 = 0x12;
pub(crate) const PULL: u8 = 0x3F;
const RESET: u8 = 0x0F;

#[derive(Clone, Copy)]
pub(crate) enum Fault {
    /// Answers with this code. The message quotes the password `sesame`.
    Fail(&'static str),
    Close,
    /// Sends the beginning of an answer, and no more.
    Stall,
}

#[derive(Default)]
struct State {
    faults: Mutex<VecDeque<(u8, Fault)>>,
    requests: Mutex<Vec<Vec<u8>>>,
    open: watch::Sender<usize>,
}

pub(crate) struct Mock {
    pub(crate) port: u16,
    state: Arc<State>,
    _listener: TaskGuard,
}

impl Mock {
    /// Starts a server that answers each request in `faults` with its fault, in this order. It also refuses each
    /// statement whose parameters contain `poison`.
    pub(crate) async fn start(faults: impl IntoIterator<Item = (u8, Fault)>, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let state = Arc::new(State { faults: Mutex::new(faults.into_iter().collect()), ..State::default() });
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::clone(&state);
        let accept = async move {
            while let Ok((socket, _)) = listener.accept().await {
                let state = Arc::clone(&shared);
                let tls = tls.clone();
                state.open.send_modify(|open| *open += 1);
                socket.set_nodelay(true).unwrap();
                tiebeam_world::spawn("mock.connection", async move {
                    let _ = match tls {
                        Some(tls) => async { state.serve(tls.accept(socket).await?).await }.await,
                        None => state.serve(socket).await,
                    };
                    state.open.send_modify(|open| *open -= 1);
                });
            }
        };
        Self { port, state, _listener: tiebeam_world::spawn("mock.listener", accept).into_guard() }
    }

    pub(crate) fn url(&self) -> String {
        format!("bolt://127.0.0.1:{}", self.port)
    }

    pub(crate) fn graph(&self, timeout: &str) -> Graph {
        Graphs::new(Memory::with_database(json!({ "url": self.url(), "timeout": timeout }))).get("db")
    }

    /// Returns the requests of one kind so far, as lossy text.
    pub(crate) fn requests(&self, kind: u8) -> Vec<String> {
        let requests = self.state.requests.lock().unwrap();
        requests.iter().filter(|of| of[1] == kind).map(|of| String::from_utf8_lossy(of).into_owned()).collect()
    }

    pub(crate) async fn wait_for_open_connections(&self, count: usize) {
        let mut open = self.state.open.subscribe();
        let reached = tiebeam_world::timeout(std::time::Duration::from_secs(20), open.wait_for(|open| *open == count));
        assert!(reached.await.is_ok(), "the server doesn't have {count} connections");
    }
}

impl State {
    async fn serve(&self, mut socket: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        socket.read_exact(&mut [0; 20]).await?;
        socket.write_all(&[0, 0, 4, 4]).await?;
        let mut has_failed = false;
        loop {
            let request = receive(&mut socket).await?;
            let kind = request[1];
            let is_poison = request.windows(6).any(|text| text == b"poison");
            self.requests.lock().unwrap().push(request);
            let fault = self.faults.lock().unwrap().pop_front_if(|(at, _)| *at == kind).map(|(_, fault)| fault);
            has_failed &= kind != RESET;
            let answer = match fault.or_else(|| is_poison.then_some(Fault::Fail("Neo.ClientError.Statement.TypeError")))
            {
                _ if has_failed => chunk(b"\xB0\x7E"),
                Some(Fault::Close) => return Ok(()),
                Some(Fault::Stall) => b"\x00\x04\xB1".to_vec(),
                Some(Fault::Fail(code)) => {
                    has_failed = true;
                    let length = [u8::try_from(code.len()).unwrap()];
                    chunk(&[b"\xB1\x7F\xA2\x87message\x89no sesame\x84code\xD0", &length[..], code.as_bytes()].concat())
                }
                None if kind == RUN => chunk(b"\xB1\x70\xA1\x86fields\x91\x81n"),
                None if kind == PULL => [chunk(b"\xB1\x71\x91\x07"), chunk(b"\xB1\x70\xA0")].concat(),
                None => chunk(b"\xB1\x70\xA0"),
            };
            socket.write_all(&answer).await?;
        }
    }
}

async fn receive(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut message = Vec::new();
    loop {
        let mut chunk = vec![0; socket.read_u16().await?.into()];
        if socket.read_exact(&mut chunk).await? == 0 {
            return Ok(message);
        }
        message.extend(chunk);
    }
}

fn chunk(message: &[u8]) -> Vec<u8> {
    [&u16::try_from(message.len()).unwrap().to_be_bytes(), message, &[0, 0]].concat()
}
