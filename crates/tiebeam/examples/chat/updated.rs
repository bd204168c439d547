//! The next version of the chat, in which a line may have a mood. Its nodes can replace those of `main.rs` one by one.
//!
//! `TIEBEAM_SERVICES_LISTEN=127.0.0.1:4080 cargo run -p tiebeam --features node --example chat_updated`
#![allow(clippy::disallowed_methods, reason = "an ordinary program uses Tokio directly")]

use axum::extract::{Query, State};
use axum::{http::StatusCode, response::Html, routing::get};
use serde::{Deserialize, Serialize};
use tiebeam::{AppError, BoxFuture, config::toml, prelude::*};

#[derive(Default, Serialize, Deserialize)]
struct Room {}

#[derive(Serialize, Deserialize)]
struct Line {
    from: String,
    text: String,
    mood: Option<String>,
}

#[tiebeam::durable(emits = Line, vis = pub(crate))]
impl Room {
    #[call(http)]
    fn post(&self, tx: &mut Tx<Self>, text: String, mood: Option<String>) {
        let from = tx.caller().unwrap_or("server").to_owned();
        tx.emit(Line { from, text, mood });
    }

    #[call(http)]
    fn typing(&self, tx: &Tx<Self>) {
        tx.notify(&tx.caller());
    }
}

#[derive(Deserialize)]
struct Guest {
    room: String,
    name: String,
}

/// A real application takes the name from its session, and decides here who may enter the room.
async fn token(State(node): State<Handle>, Query(guest): Query<Guest>) -> Result<String, (StatusCode, String)> {
    let token = node.actor_token::<Room>(guest.room, guest.name).methods(["post", "typing"]).with_presence();
    token.await.map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))
}

struct Site;

impl Application for Site {
    fn name(&self) -> &'static str {
        "chat"
    }

    fn start(&self, node: Handle, settings: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        Box::pin(async move {
            let address = settings.get("listen").and_then(toml::Value::as_str).unwrap_or("127.0.0.1:8080");
            let socket = tokio::net::TcpListener::bind(address).await?;
            let page = get(Html(include_str!("page.html")));
            let site = axum::Router::new().route("/", page).route("/token", get(token)).with_state(node);
            tokio::spawn(axum::serve(socket, site).into_future());
            Ok(())
        })
    }
}

fn main() -> std::process::ExitCode {
    Node::builder().app(Room::APP.exposed()).app(Site).run()
}
