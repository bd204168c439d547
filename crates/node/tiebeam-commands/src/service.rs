//! `tiebeam service`: lists and calls services, and registers external instances.

mod call;

use std::io::Write;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use tiebeam_api::operations::{
    DeregisterInstance, GetDeployment, ListDeploymentAddresses, ListInstances, ListServices, RegisterInstance,
    RenewInstance,
};
use tiebeam_api::{NewInstance, ServiceView};

use crate::arguments::{duration_up_to_hours, milliseconds, name_and_value};
use crate::exit::print_error;
use crate::http::{self, Node};
use crate::output::{Output, show, stdout};

/// The arguments of `tiebeam service`.
#[derive(Debug, Args)]
pub struct ServiceArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: ServiceCommand,
}

#[derive(Debug, Subcommand)]
enum ServiceCommand {
    /// Print the services, and how many of their instances pass.
    #[command(after_help = "Example: tiebeam service list")]
    List,
    /// Print the instances of a service, healthy or not.
    #[command(after_help = "Example: tiebeam service describe web")]
    #[command(visible_alias = "show")]
    Describe { service: String },
    /// Print where clients reach a deployed service: a URL or ADDRESS:PORT in each line.
    #[command(after_help = "Example: tiebeam service address redis")]
    Address { service: String },
    /// Call a deployed service, and print its answer.
    #[command(after_help = r#"Example: tiebeam service call greeter '{"name": "Ada"}'"#)]
    Call(call::Args),
    /// Register an instance that runs outside the cluster, until Ctrl-C.
    #[command(after_help = "Example: tiebeam service register web web-1 --address 10.0.0.7:80 --check /health")]
    Register(Instance),
}

#[derive(Debug, Args)]
struct Instance {
    service: String,
    id: String,
    /// Where it serves, ADDRESS:PORT or NAME:PORT; a name is looked up once.
    #[arg(long, value_parser = crate::address::resolved(None))]
    address: SocketAddr,
    /// How the node checks it: tcp, or a path that it answers with 200.
    #[arg(long)]
    check: Option<String>,
    /// Its version, in any format of up to 64 bytes. `tiebeam service describe` prints it.
    #[arg(long, default_value = "")]
    version: String,
    /// Its zone; without it that of the node.
    #[arg(long)]
    zone: Option<String>,
    /// Its weight in load balancing, up to 1000.
    #[arg(long, default_value_t = 1)]
    weight: u32,
    /// Metadata of the instance, NAME=VALUE.
    #[arg(long, value_parser = name_and_value)]
    metadata: Vec<(String, String)>,
    /// How soon it is gone when this command is killed: a number with ms, s, m or h.
    #[arg(long, default_value = "15s", value_parser = duration_up_to_hours::<24>)]
    ttl: Duration,
}

/// Runs `tiebeam service`.
pub fn run(args: ServiceArgs) -> Result<ExitCode> {
    let ServiceArgs { node, output, command } = args;
    http::exit_code(node.node()?.service(command, output))
}

impl Node {
    fn service(self, command: ServiceCommand, output: Output) -> Result<()> {
        match command {
            ServiceCommand::List => {
                let services = self.send(ListServices::new())?;
                let row =
                    |view: &ServiceView| [view.service.clone(), view.passing.to_string(), view.instances.to_string()];
                show(output, &["service", "passing", "instances"], &services, row)
            }
            ServiceCommand::Describe { service } => {
                let instances = self.send(ListInstances::new(service))?;

                let head = ["instance", "node", "where", "condition", "reason", "version", "zone", "weight"];
                show(output, &head, &instances, |instance| {
                    [
                        instance.id.clone(),
                        instance.node.to_string(),
                        instance.actor.clone().or_else(|| instance.address.clone()).unwrap_or_default(),
                        instance.condition.clone(),
                        instance.reason.clone(),
                        instance.version.clone(),
                        instance.zone.clone(),
                        instance.weight.to_string(),
                    ]
                })
            }
            ServiceCommand::Address { service } => self.print_addresses(&service, output),
            ServiceCommand::Call(args) => self.call_service(&args),
            ServiceCommand::Register(instance) => self.register(instance),
        }
    }

    fn print_addresses(&self, service: &str, output: Output) -> Result<()> {
        let addresses = self.send(ListDeploymentAddresses::new(service))?;
        if addresses.is_empty() {
            // Only the cores know whether the name is wrong.
            self.send(GetDeployment::new(service))?;
            bail!(
                "no running node offers {service}; hint: its deployment needs [expose] or [tcp], and a node needs \
                 services.listen or services.listen_tcp; tiebeam qa shows whether another program has its port"
            );
        }
        for address in addresses {
            match output {
                Output::Table => writeln!(stdout(), "{address}")?,
                Output::Json => writeln!(stdout(), "{}", serde_json::json!({ "address": address }))?,
            }
        }
        Ok(())
    }

    /// Registers an instance, keeps it until Ctrl-C, and ends its registration.
    fn register(&self, instance: Instance) -> Result<()> {
        let Instance { service, id, address, check, version, zone, weight, metadata, ttl } = instance;
        let metadata = metadata.into_iter().collect();
        let details = NewInstance { address, version, zone, weight: Some(weight), metadata, check };
        let registration = RegisterInstance::new(&service, &id, milliseconds(ttl), details);
        self.send(registration.clone())?;
        writeln!(stdout(), "{id} of {service} is registered; Ctrl-C ends it")?;

        let runtime = http::runtime()?;
        let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
        while runtime.block_on(tiebeam_world::timeout(ttl / 3, &mut interrupted)).is_err() {
            // A restarted node has lost the registration, so it is sent again. An unreachable node may return, so
            // errors don't end the loop.
            if self.send(RenewInstance::new(&service, &id)).is_err()
                && let Err(error) = self.send(registration.clone())
            {
                print_error(&error, None);
            }
        }

        self.send(DeregisterInstance::new(service, id))
    }
}
