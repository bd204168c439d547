//! `tiebeam certificate`: lists and renews the certificates that the cluster obtains for the hosts of deployments.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use tiebeam_api::certificate::{CertificateState, CertificateView};
use tiebeam_api::operations::{ListCertificates, RenewCertificate};

use crate::http::{self, Node};
use crate::output::{Output, report, show, time, warn};

/// How long `renew` waits for the order. A core may have to finish another one first.
const RENEW_TIMEOUT: Duration = Duration::from_secs(200);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The arguments of `tiebeam certificate`.
#[derive(Debug, Args)]
pub struct CertificateArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: CertificateCommand,
}

#[derive(Debug, Subcommand)]
enum CertificateCommand {
    /// Print the certificate of each host, and why an order has failed.
    #[command(after_help = "Example: tiebeam certificate list")]
    List,
    /// Order a new certificate now, and wait for it. Each order counts against the authority's rate limits.
    #[command(after_help = "Example: tiebeam certificate renew shop.example.org")]
    Renew {
        /// The host name, as in expose.hosts.
        host: String,
    },
}

/// Runs `tiebeam certificate`.
pub fn run(args: CertificateArgs) -> Result<ExitCode> {
    let CertificateArgs { node, output, command } = args;
    let node = node.node()?;
    http::exit_code(match command {
        CertificateCommand::List => node.list_certificates(output),
        CertificateCommand::Renew { host } => node.renew_certificate(&host, output),
    })
}

impl Node {
    fn list_certificates(&self, output: Output) -> Result<()> {
        let certificates = self.send(ListCertificates::new())?;
        show(output, &["host", "state", "expires", "next order", "directory"], &certificates, |view| {
            [
                view.host.clone(),
                view.state.name().to_owned(),
                view.expires_ms.map(time).unwrap_or_default(),
                view.next_order_ms.map(time).unwrap_or_default(),
                view.directory.clone().unwrap_or_default(),
            ]
        })?;

        // An error is too long for a column.
        for view in certificates.iter().filter(|_| matches!(output, Output::Table)) {
            if let Some(error) = &view.error {
                warn(&format!("the last order for {} has failed: {error}", view.host));
            }
        }
        Ok(())
    }

    fn renew_certificate(&self, host: &str, output: Output) -> Result<()> {
        self.send(RenewCertificate::new(host))?;
        let view = self.wait_for_order(host)?;
        if view.state != CertificateState::Valid {
            let reason = view.error.as_deref().unwrap_or("no deployment has the host any more");
            bail!("no certificate was obtained for {host}: {reason}");
        }

        let expires = view.expires_ms.map(time).unwrap_or_default();
        report(output, &view, &format!("{host} has a new certificate, which expires at {expires}"))
    }

    fn wait_for_order(&self, host: &str) -> Result<CertificateView> {
        let runtime = http::runtime()?;
        let mut waited = Duration::ZERO;
        loop {
            let view = self.send(ListCertificates::new())?.into_iter().find(|view| view.host == host);
            let view = view.with_context(|| format!("no core orders certificates for {host} any more"))?;
            if view.state != CertificateState::Ordering {
                return Ok(view);
            }

            ensure!(
                waited < RENEW_TIMEOUT,
                "the order for {host} hasn't ended after {RENEW_TIMEOUT:?}, and stays due; hint: a core with \
                 services.acme_directory must be up"
            );
            runtime.block_on(tiebeam_world::sleep(POLL_INTERVAL));
            waited += POLL_INTERVAL;
        }
    }
}
