//! A program that is a node with one application. It runs alone, or in any cluster with `--config FILE`.
//!
//! cargo run -p tiebeam --features cluster --example program

use tiebeam::agent::Agent;
use tiebeam::config::toml;
use tiebeam::{AppError, Application, BoxFuture, ChildSpec, Handle, Node};

struct Shop;

impl Application for Shop {
    fn name(&self) -> &'static str {
        "shop"
    }

    fn start(&self, node: Handle, _settings: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        Box::pin(async move { Ok(node.supervise(ChildSpec::actor::<Agent<u64>>("stock", 10)).await?) })
    }
}

fn main() -> std::process::ExitCode {
    Node::builder().app(Shop).run()
}
