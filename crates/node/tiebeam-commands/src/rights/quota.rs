//! `tiebeam quota`.

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use serde_json::json;
use tiebeam_api::operations::{DeleteQuota, ListQuotas, SetQuota};
use tiebeam_api::rights::{Quota, QuotaSubject};
use tiebeam_units::parse_size;

use crate::application::{KindArgs, apply_kind};
use crate::http::Node;
use crate::output::{Output, report, show};

#[derive(Debug, Subcommand)]
pub(super) enum QuotaCommand {
    /// Print the quotas.
    #[command(after_help = "Example: tiebeam quota list")]
    List,
    /// Print one quota.
    #[command(after_help = "Example: tiebeam quota show --user reports")]
    Show(Subject),
    /// Create or change the quotas in a file, which has the format of tiebeam apply.
    #[command(after_help = "Example: tiebeam quota apply quotas.toml")]
    Apply(KindArgs),
    /// Set the limits of a user, of a client id, or of a user's clients with an id. Each node applies them by itself.
    #[command(after_help = "Example: tiebeam quota set --user reports --produce 1MB --fetch 20MB")]
    Set {
        #[command(flatten)]
        subject: Subject,
        /// The size of the records that may be written in a second: a number with B, KB, MB, GB, KiB, MiB or GiB.
        #[arg(long, value_name = "SIZE", value_parser = parse_size, required_unless_present = "fetch")]
        produce: Option<u64>,
        /// The size of the records that may be read in a second.
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        fetch: Option<u64>,
    },
    /// Remove a quota.
    #[command(after_help = "Example: tiebeam quota delete --user reports")]
    Delete(Subject),
}

#[derive(Debug, Args)]
pub(super) struct Subject {
    /// The name of the user, or * for each user without a quota.
    #[arg(long, required_unless_present = "client")]
    user: Option<String>,
    /// The client.id of Kafka's clients, or * for each id without a quota.
    #[arg(long)]
    client: Option<String>,
}

impl QuotaCommand {
    pub(super) fn run(self, node: &Node, output: Output) -> Result<()> {
        match self {
            Self::List => print(output, &node.send(ListQuotas::new())?),
            Self::Show(Subject { user, client }) => {
                let subject = QuotaSubject { user, client };
                let quota = node.send(ListQuotas::new())?.into_iter().find(|quota| quota.subject == subject);
                print(output, &[quota.with_context(|| format!("there is no quota of {subject}"))?])
            }
            Self::Apply(args) => apply_kind(node, "quotas", args, output),
            Self::Set { subject: Subject { user, client }, produce, fetch } => {
                let request = SetQuota::new().user(user).client(client);
                print(output, &[node.send(request.produce_bytes_per_second(produce).fetch_bytes_per_second(fetch))?])
            }
            Self::Delete(Subject { user, client }) => {
                node.send(DeleteQuota::new().user(user.clone()).client(client.clone()))?;

                let subject = QuotaSubject { user, client };
                report(output, &json!({ "deleted": subject }), &format!("deleted the quota of {subject}"))
            }
        }
    }
}

fn print(output: Output, quotas: &[Quota]) -> Result<()> {
    let rate = |bytes: Option<u64>| bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
    show(output, &["user", "client", "produce bytes/s", "fetch bytes/s"], quotas, |quota| {
        let QuotaSubject { user, client } = quota.subject.clone();
        let produce = rate(quota.produce_bytes_per_second);
        let fetch = rate(quota.fetch_bytes_per_second);
        [user.unwrap_or_default(), client.unwrap_or_default(), produce, fetch]
    })
}
