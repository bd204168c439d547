//! The subsystem at which programs connect from anywhere, through an upgrade of a request to the admin API.

use std::future::pending;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use hyper_util::rt::TokioIo;
use tiebeam_admin::{Operations, Problem, RightsChange};
use tiebeam_api::Role;
use tiebeam_subsystem::{Subsystem, Tree};
use tiebeam_wire::ClusterVersion;
use tokio::sync::watch;

use crate::error::SessionEnd;
use crate::session::{Engines, Session};

const PATH: &str = "/api/code";

/// The value of the header `Upgrade`.
const PROTOCOL: &str = "tiebeam-code";

/// How long the steps of a program may take when it or the node stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The subsystem that takes the connections of programs that no node has started. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SdkHost {
    engines: Engines,
    /// Whether the node stops. Each session has a receiver.
    is_stopping: watch::Sender<bool>,
}

impl SdkHost {
    /// Makes the subsystem.
    #[must_use]
    pub fn new(engines: Engines) -> Self {
        Self { engines, is_stopping: watch::Sender::new(false) }
    }

    /// Ends all sessions once their steps in progress are recorded, and takes no further one.
    pub async fn hand_back(&self) {
        self.is_stopping.send_replace(true);
        self.is_stopping.closed().await;
    }

    fn upgrade(&self, request: Request) -> Result<Response, Problem> {
        if request.headers().get(header::UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
            let reason = format!("POST {PATH} needs the header Upgrade: {PROTOCOL}; hint: does a proxy remove it?");
            return Err(Problem::invalid(reason));
        }
        if *self.is_stopping.borrow() {
            return Err(Problem::unavailable("this node stops"));
        }
        // A node that has just started may not know the version yet, so this is worth another try.
        let version = self.engines.cluster.version().require(ClusterVersion::V5, "a program with an SDK");
        version.map_err(Problem::unavailable)?;

        let session = serve(self.engines.clone(), request, self.is_stopping.subscribe());
        drop(tiebeam_world::spawn("sdk.session", async move {
            let reason = session.await;
            tracing::info!(%reason, "the session of a program has ended");
        }));
        let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, PROTOCOL)];
        Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
    }
}

impl Subsystem for SdkHost {
    fn supervise(&mut self, _: &Tree) {}

    fn operations(&self) -> Operations {
        let host = self.clone();
        let routes = Router::new().route(PATH, post(async move |request| host.upgrade(request)));
        // Such a program decides what actors and workflows do, as a deployment does.
        Operations::default().with_foreign(Role::Administrator, routes)
    }
}

/// The extensions of `request` hold the connection's place at the server, so it is kept to the end.
async fn serve(engines: Engines, mut request: Request, mut is_stopping: watch::Receiver<bool>) -> SessionEnd {
    let rights_change = request.extensions_mut().remove::<RightsChange>();
    let rights_changed = async {
        match rights_change {
            Some(RightsChange(changed)) => changed.await,
            None => pending().await,
        }
    };
    let mut stopping = std::pin::pin!(async { _ = is_stopping.wait_for(|is_stopping| *is_stopping).await });

    let start = async {
        let stream = hyper::upgrade::on(&mut request).await.map_err(|_| SessionEnd::Closed)?;
        Session::start(engines, TokioIo::new(stream)).await
    };
    let session = tokio::select! {
        started = start => match started {
            Ok(session) => session,
            Err(reason) => return reason,
        },
        () = &mut stopping => return SessionEnd::Stopped,
    };

    tokio::select! {
        reason = session.serve(STOP_TIMEOUT) => reason,
        () = stopping => {
            session.hand_back(STOP_TIMEOUT).await;
            SessionEnd::Stopped
        }
        () = rights_changed => {
            session.end(SessionEnd::RightsChanged);
            SessionEnd::RightsChanged
        }
    }
}
