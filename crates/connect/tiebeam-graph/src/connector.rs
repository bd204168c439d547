//! Bridges from a topic to a graph database.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde::Deserialize;
use tiebeam_bridge::{Bridge, BridgeContext, BridgeError, Connector, Declaration, Direction, InvalidBridge, export};
use tiebeam_kv_client::settings::Settings;

use crate::config::check_name;
use crate::graphs::Graphs;
use crate::limits::BATCH_RECORDS_MAX;
use crate::sink::{BATCH_RECORDS_DEFAULT, GraphSink, check_statement};

/// The bridges of the kind `graph`, which write a topic to a named database by a [`GraphSink`].
#[derive(Clone, Copy, Debug, Default)]
pub struct GraphConnector;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SinkSettings {
    database: String,
    statement: String,
    batch: Option<usize>,
}

struct GraphBridge {
    topic: String,
    settings: SinkSettings,
}

impl Connector for GraphConnector {
    fn kind(&self) -> &'static str {
        "graph"
    }

    fn prepare(&self, declaration: &Declaration) -> Result<Arc<dyn Bridge>, InvalidBridge> {
        if declaration.direction == Direction::Inbound {
            return Err(declaration.invalid("", "a graph database can only be written; hint: put it under `to`"));
        }
        let topic = declaration.topic()?.to_owned();
        let settings = declaration.settings::<SinkSettings>()?;
        check_name(&settings.database).map_err(|problem| declaration.invalid("database", problem))?;
        check_statement(&settings.statement).map_err(|problem| declaration.invalid("statement", problem))?;
        if settings.batch.is_some_and(|records| !(1..=BATCH_RECORDS_MAX).contains(&records)) {
            return Err(declaration.invalid("batch", format!("expected 1 to {BATCH_RECORDS_MAX} records")));
        }
        Ok(Arc::new(GraphBridge { topic, settings }))
    }
}

impl Bridge for GraphBridge {
    fn remote(&self) -> String {
        format!("graph database {}", self.settings.database)
    }

    /// The pool reads the database's setting and its secrets for each transaction.
    fn secrets(&self) -> Vec<String> {
        Vec::new()
    }

    fn run(self: Arc<Self>, context: BridgeContext) -> BoxFuture<'static, Result<(), BridgeError>> {
        Box::pin(async move {
            let SinkSettings { database, statement, batch } = &self.settings;
            // With a pool of its own, a bridge neither waits for the node's queries nor opens their breaker.
            let graph = Graphs::new(Settings::new(context.kv.clone(), "")).get(database);
            let sink = GraphSink::open(&graph, statement).await?.batch(batch.unwrap_or(BATCH_RECORDS_DEFAULT));
            let bridge = format!("{}/{:016x}", context.name, context.id);
            let sink = sink.with_positions(bridge, context.progress.clone()).await?;
            context.progress.connected();
            export(&context, &self.topic, &sink).await
        })
    }
}
