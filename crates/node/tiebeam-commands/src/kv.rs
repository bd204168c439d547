//! `tiebeam kv`: reads and changes the cluster's keys.

mod copy;

use std::convert::identity;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::operations::{
    DeleteKey, GetKey, GrantLease, ListKeys, PutKey, RenewLease, RevokeLease, RunTransaction, WatchKeys,
};
use tiebeam_api::{KeyView, MASK, RESERVED_PREFIXES, Transaction, reserves};
use tiebeam_net::input;

use crate::arguments::{duration, milliseconds, parse_json};
use crate::http::{self, Node};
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
        /// Print the values of secrets in the table. JSON always has them.
        #[arg(long)]
        show_secrets: bool,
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
        /// Only the keys that begin with this text.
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
        /// Its time to live after the last renewal: a number with ms, s, m or h.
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

/// Runs `tiebeam kv`.
pub fn run(args: KvArgs) -> Result<ExitCode> {
    let node = args.node.node()?;
    http::exit_code(node.run(args.command, args.output))
}

impl Node {
    fn run(&self, command: KvCommand, output: Option<Output>) -> Result<()> {
        match command {
            KvCommand::Get { key } => self.print_value(&key, output),
            KvCommand::Put { key, value, revision, lease } => {
                let bytes = if value == "-" { standard_input()? } else { value.into_bytes() };
                number(output, "revision", self.send(PutKey::new(key, bytes).revision(revision).lease(lease))?.revision)
            }
            KvCommand::Delete { key, revision } => {
                number(output, "revision", self.send(DeleteKey::new(key).revision(revision))?.revision)
            }
            KvCommand::List { prefix, show_secrets: true } => self.list(&prefix, output, identity),
            KvCommand::List { prefix, show_secrets: false } => self.list(&prefix, output, masked),
            KvCommand::Watch { prefix, after } => {
                self.watch(&prefix, after, |change| Ok(writeln!(stdout(), "{}", serde_json::to_string(&change)?)?))
            }
            KvCommand::Txn { file } => {
                let bytes = if file.as_os_str() == "-" {
                    standard_input()?
                } else {
                    std::fs::read(&file).with_context(|| format!("can't read {}", file.display()))?
                };

                let transaction = input::text(&bytes).map_err(anyhow::Error::from).and_then(|text| parse_json(&text));

                number(output, "revision", self.txn(transaction.context("transaction can't be read")?)?)
            }
            KvCommand::Lease(command) => number(output, "lease", self.lease(&command)?),
            KvCommand::Backup { file, prefix } => print_summary(output, &copy::backup(self, &file, &prefix)?),
            KvCommand::Restore { file, replace } => print_summary(output, &copy::restore(self, &file, replace)?),
        }
    }

    fn print_value(&self, key: &str, output: Option<Output>) -> Result<()> {
        let pair = self.send(GetKey::new(key))?;
        let mut out = stdout();
        if output == Some(Output::Json) {
            return Ok(writeln!(out, "{}", json!(pair))?);
        }
        out.write_all(&pair.bytes().with_context(|| format!("the node answered no value of {key:?}"))?)?;
        if out.is_terminal() {
            writeln!(out)?;
        }
        Ok(())
    }

    /// Visits each change of the keys with a prefix. Only an error ends it.
    pub(crate) fn watch(
        &self,
        prefix: &str,
        after: Option<u64>,
        mut visit: impl FnMut(KeyView) -> Result<()>,
    ) -> Result<()> {
        let mut seen = match after {
            Some(after) => after,
            None => self.send(ListKeys::new().prefix(prefix).limit(1_u32))?.revision,
        };

        let mut changes = self.send(WatchKeys::new().prefix(prefix).after(seen))?;
        loop {
            match self.next_event(&mut changes) {
                Ok(Some(change)) => {
                    seen = change.revision;
                    visit(change)?;
                }
                Err(reason) if reason.kind() == ErrorKind::Unavailable => {
                    crate::output::warn(&format!("{} ended the watch: {reason}; connecting again", self.name()));
                    changes = self.reconnect(&WatchKeys::new().prefix(prefix).after(seen))?;
                }
                Err(reason) if reason.kind() != ErrorKind::NoAnswer => bail!(
                    "{} ended the watch: {reason}; hint: read the present values again, and watch from now on",
                    self.name()
                ),
                _ => bail!("{} ended the watch; hint: tiebeam kv watch continues with --after REVISION", self.name()),
            }

            stdout().flush()?;
        }
    }

    /// Returns the revision of the commit.
    fn txn(&self, transaction: Transaction) -> Result<u64> {
        let result = self.send(RunTransaction::new(transaction))?;
        result.revision.with_context(|| format!("comparisons didn't hold; the keys were {}", json!(result.pairs)))
    }

    /// Returns the lease's number.
    fn lease(&self, command: &LeaseCommand) -> Result<u64> {
        let answer = match *command {
            LeaseCommand::Grant { lasts } => self.send(GrantLease::new(milliseconds(lasts))),
            LeaseCommand::Keep { lease } => self.send(RenewLease::new(lease)),
            LeaseCommand::Revoke { lease } => self.send(RevokeLease::new(lease)),
        };
        Ok(answer?.lease)
    }

    /// Prints keys. The rows of a table pass through `present`.
    fn list(&self, prefix: &str, output: Option<Output>, present: fn(KeyView) -> KeyView) -> Result<()> {
        if output != Some(Output::Table) {
            let mut out = stdout();
            return self.for_each_pair(prefix, |pair| Ok(writeln!(out, "{}", json!(pair))?));
        }
        let mut pairs = Vec::new();
        self.for_each_pair(prefix, |pair| {
            pairs.push(present(pair));
            Ok(())
        })?;
        show(Output::Table, &["key", "revision", "value", "hex"], &pairs, |pair| {
            let value = pair.value.clone().unwrap_or_default();
            let hex = pair.hex.clone().unwrap_or_default();
            [pair.key.clone(), pair.revision.to_string(), value, hex]
        })
    }

    /// Visits all pairs with a prefix in order of key, a page at a time.
    pub(crate) fn for_each_pair(&self, prefix: &str, mut visit: impl FnMut(KeyView) -> Result<()>) -> Result<()> {
        let mut after = None;
        loop {
            let page = self.send(ListKeys::new().prefix(prefix).after(after))?;
            after = page.pairs.last().filter(|_| page.more).map(|last| last.key.clone());
            page.pairs.into_iter().try_for_each(&mut visit)?;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

/// Masks secrets, and the cluster's records: the variables of a deployment or the URL of a route may contain a password.
fn masked(pair: KeyView) -> KeyView {
    let is_record =
        pair.key.starts_with("tiebeam/") && RESERVED_PREFIXES.iter().any(|entry| reserves(entry, &pair.key));
    if is_record { KeyView { value: Some(MASK.to_owned()), hex: None, ..pair } } else { pair.masked() }
}

fn print_summary(output: Option<Output>, summary: &str) -> Result<()> {
    match output {
        Some(Output::Json) => writeln!(stdout(), "{}", json!({ "summary": summary }))?,
        Some(Output::Table) | None => writeln!(stdout(), "{summary}")?,
    }
    Ok(())
}

pub(crate) fn standard_input() -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes).context("can't read standard input")?;
    Ok(bytes)
}
