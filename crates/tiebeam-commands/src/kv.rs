//! `tiebeam kv`: reads and changes the cluster's keys.

mod copy;

use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiebeam_net::input;
use ureq::Body;
use ureq::http::Response;

use crate::arguments::duration;
use crate::http::{self, Event, Node, events, percent_encode, read};
use crate::output::{Output, number, show, stdout};

/// The arguments of `tiebeam kv`.
#[derive(Debug, Args)]
pub struct KvArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line. Without it, list prints JSON; watch always does.
    #[arg(long, global = true, value_enum)]
    output: Option<Output>,
    #[command(subcommand)]
    command: KvCommand,
}

#[derive(Debug, Subcommand)]
enum KvCommand {
    /// Print what a key holds, byte for byte; on a terminal with a line end, and control characters as escapes.
    #[command(after_help = "Example: tiebeam kv get config/rate")]
    Get { key: String },
    /// Set a key; prints the revision of the change.
    #[command(after_help = "Example: tiebeam kv put config/rate 10 --revision 7")]
    Put {
        key: String,
        /// The value; - reads it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// Only if the key was last changed at this revision; 0: only if it isn't there.
        #[arg(long)]
        revision: Option<u64>,
        /// Delete the key when this lease ends.
        #[arg(long)]
        lease: Option<u64>,
    },
    /// Remove a key; prints the revision of the change.
    #[command(after_help = "Example: tiebeam kv delete config/rate")]
    Delete {
        key: String,
        /// Only if the key was last changed at this revision.
        #[arg(long)]
        revision: Option<u64>,
    },
    /// Print keys with what they hold, one JSON object a line, in order of key.
    #[command(after_help = "Example: tiebeam kv list config/")]
    List {
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Print each change, one JSON object a line, until Ctrl-C.
    #[command(after_help = "Example: tiebeam kv watch config/ --after 7")]
    Watch {
        #[arg(default_value = "")]
        prefix: String,
        /// From the change after this revision on; without it from now on.
        #[arg(long)]
        after: Option<u64>,
    },
    /// Run a transaction, given as JSON in a file or on standard input. Exits with 1 if the comparisons didn't hold.
    #[command(after_help = "Example: echo '{\"compare\": [{\"key\": \"a\", \"revision\": 7}], \
                      \"then\": [{\"put\": \"a\", \"value\": \"1\"}, {\"delete\": \
                      \"b\"}], \"else\": []}' | tiebeam kv txn")]
    Txn {
        /// The file with the transaction; - is standard input.
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// Manage leases. Keys attached to a lease are deleted when it expires.
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Write all keys with a prefix to a file, as of one revision, without blocking writers. Keys with a lease are left
    /// out.
    #[command(after_help = "Example: tiebeam kv backup keys.json --prefix config/")]
    Backup {
        file: PathBuf,
        #[arg(long, default_value = "")]
        prefix: String,
    },
    /// Restore the keys of a backup, up to 100 in each transaction. The cluster's internal keys are left out.
    #[command(after_help = "Example: tiebeam kv restore keys.json")]
    Restore {
        file: PathBuf,
        /// Also overwrite keys that exist.
        #[arg(long)]
        replace: bool,
    },
}

#[derive(Debug, Subcommand)]
enum LeaseCommand {
    /// Take a lease, and print its number.
    #[command(after_help = "Example: tiebeam kv lease grant 30s")]
    Grant {
        /// Its time to live after the last renewal: a number with s, m or h.
        #[arg(value_parser = duration)]
        lasts: Duration,
    },
    /// Renew a lease for its whole time to live.
    #[command(after_help = "Example: tiebeam kv lease keep 4711")]
    Keep { lease: u64 },
    /// Revoke a lease, and delete its keys.
    #[command(after_help = "Example: tiebeam kv lease revoke 4711")]
    Revoke { lease: u64 },
}

#[derive(Debug, Deserialize, Serialize)]
struct Pair {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
}

/// The outcome of a transaction.
enum Outcome {
    /// It was committed at this revision.
    Done(u64),
    /// A comparison failed. Has the existing compared keys as JSON.
    Refused(Value),
}

/// Runs `tiebeam kv`.
pub fn run(args: KvArgs) -> Result<ExitCode> {
    let node = args.node.node();
    http::exit_code(node.run(args.command, args.output))
}

impl Node {
    fn run(&self, command: KvCommand, output: Option<Output>) -> Result<()> {
        match command {
            KvCommand::Get { key } => self.print_value(&key, output),
            KvCommand::Put { key, value, revision, lease } => {
                let bytes = if value == "-" { standard_input()? } else { value.into_bytes() };
                let mut url = self.key(&key, revision);
                if let Some(lease) = lease {
                    url += if revision.is_some() { "&" } else { "?" };
                    url += &format!("lease={lease}");
                }
                let answer = self.check_response(self.agent.put(url).send(&bytes[..]))?;
                number(output, "revision", revision_of(answer)?)
            }
            KvCommand::Delete { key, revision } => {
                let answer = self.check_response(self.agent.delete(self.key(&key, revision)).call())?;
                number(output, "revision", revision_of(answer)?)
            }
            KvCommand::List { prefix } => self.list(&prefix, output),
            KvCommand::Watch { prefix, after } => self.watch(&prefix, after),
            KvCommand::Txn { file } => {
                let text = input::text(&if file.as_os_str() == "-" {
                    standard_input()?
                } else {
                    std::fs::read(&file).with_context(|| format!("can't read {}", file.display()))?
                });
                number(output, "revision", self.txn(text.context("transaction can't be read")?.as_bytes())?)
            }
            KvCommand::Lease(command) => number(output, "lease", self.lease(&command)?),
            KvCommand::Backup { file, prefix } => print_summary(output, &copy::backup(self, &file, &prefix)?),
            KvCommand::Restore { file, replace } => print_summary(output, &copy::restore(self, &file, replace)?),
        }
    }

    fn print_value(&self, key: &str, output: Option<Output>) -> Result<()> {
        let pair: Value = read(&mut self.check_response(self.agent.get(self.key(key, None)).call())?)?;
        let mut out = stdout();
        if output == Some(Output::Json) {
            return Ok(writeln!(out, "{pair}")?);
        }
        out.write_all(&Pair::deserialize(pair).context("the node answered without a key")?.bytes()?)?;
        if out.is_terminal() {
            writeln!(out)?;
        }
        Ok(())
    }

    fn watch(&self, prefix: &str, after: Option<u64>) -> Result<()> {
        let after = after.map(|after| format!("&after={after}")).unwrap_or_default();
        let url = self.url(&format!("/api/watch?prefix={}{after}", percent_encode(prefix)));
        let mut out = stdout();
        for event in events(self.check_response(self.agent.get(url).call())?) {
            match event? {
                Event::Data(change) => writeln!(out, "{change}")?,
                Event::Error(reason) => bail!(
                    "{} ended the watch: {reason}; hint: read the keys with tiebeam kv list, and watch from now on",
                    self.node
                ),
            }
            out.flush()?;
        }
        bail!("{} ended the watch; hint: continue with --after and the last revision", self.node);
    }

    /// Returns the revision of the commit.
    fn txn(&self, json: &[u8]) -> Result<u64> {
        match self.try_txn(json)? {
            Outcome::Done(revision) => Ok(revision),
            Outcome::Refused(found) => bail!("comparisons didn't hold; the keys were {found}"),
        }
    }

    fn try_txn(&self, json: &[u8]) -> Result<Outcome> {
        let post = self.agent.post(self.url("/api/txn")).content_type("application/json");
        let mut body: Value = read(&mut self.check_response(post.send(json))?)?;
        if body["held"].as_bool() != Some(true) {
            return Ok(Outcome::Refused(body["pairs"].take()));
        }
        body["revision"].as_u64().map(Outcome::Done).context("the node answered without a revision")
    }

    /// Returns the lease's number.
    fn lease(&self, command: &LeaseCommand) -> Result<u64> {
        let of = |lease| self.url(&format!("/api/leases/{lease}"));
        let answer = match command {
            LeaseCommand::Grant { lasts } => {
                self.agent.post(self.url(&format!("/api/leases?ms={}", lasts.as_millis()))).send_empty()
            }
            LeaseCommand::Keep { lease } => self.agent.put(of(lease)).send_empty(),
            LeaseCommand::Revoke { lease } => self.agent.delete(of(lease)).call(),
        };
        let body: Value = read(&mut self.check_response(answer)?)?;
        body["lease"].as_u64().context("the node answered without a lease")
    }

    fn list(&self, prefix: &str, output: Option<Output>) -> Result<()> {
        if output != Some(Output::Table) {
            let mut out = stdout();
            return self.for_each_pair(prefix, |pair| Ok(writeln!(out, "{pair}")?));
        }
        let mut pairs = Vec::new();
        self.for_each_pair(prefix, |pair| {
            pairs.push(pair.clone());
            Ok(())
        })?;
        show(Output::Table, &["key", "revision", "value", "hex"], &pairs, |pair| {
            let text = |field: &str| pair[field].as_str().unwrap_or_default().to_owned();
            [text("key"), pair["revision"].to_string(), text("value"), text("hex")]
        })
    }

    /// Visits all pairs with a prefix in order of key, a page at a time.
    pub(crate) fn for_each_pair(&self, prefix: &str, mut visit: impl FnMut(&Value) -> Result<()>) -> Result<()> {
        let mut after = String::new();
        loop {
            let (prefix, from) = (percent_encode(prefix), percent_encode(&after));
            let url = self.url(&format!("/api/kv?prefix={prefix}&after={from}"));
            let page: Value = read(&mut self.check_response(self.agent.get(url).call())?)?;
            let pairs = page["pairs"].as_array().context("the node answered without pairs")?;
            let Some(last) = pairs.last() else { return Ok(()) };
            pairs.iter().try_for_each(&mut visit)?;
            // Earlier versions don't say whether more follow.
            if page["more"] == false {
                return Ok(());
            }
            last["key"].as_str().context("the node answered a pair without a key")?.clone_into(&mut after);
        }
    }

    fn key(&self, key: &str, revision: Option<u64>) -> String {
        let condition = revision.map(|revision| format!("?revision={revision}")).unwrap_or_default();
        self.url(&format!("/api/kv/{}{condition}", percent_encode(key)))
    }
}

impl Pair {
    fn bytes(&self) -> Result<Vec<u8>> {
        match (&self.value, &self.hex) {
            (Some(text), _) => Ok(text.clone().into_bytes()),
            (None, Some(digits)) => hex::decode(digits)
                .with_context(|| format!("the node answered digits of {:?} that aren't hexadecimal", self.key)),
            (None, None) => bail!("the node answered no value of {:?}", self.key),
        }
    }
}

fn print_summary(output: Option<Output>, summary: &str) -> Result<()> {
    match output {
        Some(Output::Json) => writeln!(stdout(), "{}", json!({ "summary": summary }))?,
        Some(Output::Table) | None => writeln!(stdout(), "{summary}")?,
    }
    Ok(())
}

fn standard_input() -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes).context("can't read standard input")?;
    Ok(bytes)
}

fn revision_of(mut answer: Response<Body>) -> Result<u64> {
    let body: Value = read(&mut answer)?;
    body["revision"].as_u64().context("the node answered without a revision")
}
