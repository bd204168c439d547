//! `tiebeam cache`: lists and invalidates the caches that programs keep on the nodes.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use tiebeam_api::CacheView;
use tiebeam_api::operations::{InvalidateCache, ListCaches};

use crate::http::{self, Node};
use crate::output::{Output, show, stdout, warn_of_unanswered};

/// The arguments of `tiebeam cache`.
#[derive(Debug, Args)]
pub struct CacheArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: CacheCommand,
}

#[derive(Debug, Subcommand)]
enum CacheCommand {
    /// Print each cache on each node, with its size and its counters.
    #[command(after_help = "Example: tiebeam cache list")]
    List,
    /// Drop entries on all nodes, so that they are loaded again.
    #[command(
        after_help = "Examples:\n  tiebeam cache invalidate prices tea coffee\n  tiebeam cache invalidate prices --all"
    )]
    Invalidate {
        /// The name of the cache.
        cache: String,
        /// The keys: texts and numbers as they are, other types as JSON.
        #[arg(required_unless_present = "all", allow_negative_numbers = true)]
        keys: Vec<String>,
        /// Drop all entries.
        #[arg(long, conflicts_with = "keys")]
        all: bool,
    },
}

/// Runs `tiebeam cache`.
pub fn run(args: CacheArgs) -> Result<ExitCode> {
    let CacheArgs { node, output, command } = args;
    let node = node.node()?;
    http::exit_code(match command {
        CacheCommand::List => node.list_caches(output),
        CacheCommand::Invalidate { cache, all: true, .. } => node.invalidate_cache(&cache, None, output),
        CacheCommand::Invalidate { cache, keys, .. } => {
            keys.iter().try_for_each(|key| node.invalidate_cache(&cache, Some(key), output))
        }
    })
}

impl Node {
    fn list_caches(&self, output: Output) -> Result<()> {
        let list = self.send(ListCaches::new())?;
        let head = ["cache", "node", "entries", "bytes", "limit", "hits", "misses", "loads", "failed", "invalidations"];
        show(output, &head, &list.caches, |CacheView { name, node, usage, .. }| {
            [
                name.clone(),
                node.clone(),
                usage.entries.to_string(),
                usage.bytes.to_string(),
                usage.bytes_max.to_string(),
                usage.hits.to_string(),
                usage.misses.to_string(),
                usage.loads.to_string(),
                usage.load_failures.to_string(),
                usage.invalidations.to_string(),
            ]
        })?;

        warn_of_unanswered(&list.unanswered);
        Ok(())
    }

    fn invalidate_cache(&self, cache: &str, key: Option<&str>, output: Output) -> Result<()> {
        self.send(InvalidateCache::new(cache).key(key))?;
        let line = match (output, key) {
            (Output::Json, _) => json!({ "cache": cache, "key": key }).to_string(),
            (Output::Table, Some(key)) => format!("invalidated {key:?} in {cache}"),
            (Output::Table, None) => format!("invalidated all entries of {cache}"),
        };
        Ok(writeln!(stdout(), "{line}")?)
    }
}
