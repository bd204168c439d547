//! The interface of applications, which add workflows, consumers and services to a node.

use std::error::Error;
use std::sync::Arc;

use futures::future::BoxFuture;
#[cfg(feature = "durable")]
use tiebeam_durable::DurableCode;
#[cfg(feature = "durable")]
use tiebeam_topics::consumer::ConsumerSpec;
#[cfg(feature = "durable")]
use tiebeam_workflow::Registry;

use crate::handle::Handle;

/// Why an application can't start. The node tries again, with growing pauses.
pub type AppError = Box<dyn Error + Send + Sync>;

/// An application that runs on nodes, as in OTP. A node runs those for which its configuration has a section.
pub trait Application: Send + Sync + 'static {
    /// Returns the application's name. The section `[apps.NAME]` configures it, and `/api/apps/NAME` returns its
    /// report.
    fn name(&self) -> &'static str;

    /// Registers the application's workflows, before any instance runs on this node. The node also runs them for cores
    /// that lack them. Default: none.
    #[cfg(feature = "durable")]
    fn workflows(&self, handle: &Handle, registry: &mut Registry) {
        let _ = (handle, registry);
    }

    /// Returns the application's durable actors, such as `Account::APP`. The node also runs them for cores that lack
    /// them. Default: none.
    #[cfg(feature = "durable")]
    fn durable_actors(&self) -> Vec<DurableCode> {
        Vec::new()
    }

    /// Returns the application's connectors, with which this node runs bridges to other kinds of systems. Default: none.
    #[cfg(feature = "node")]
    fn connectors(&self) -> Vec<Arc<dyn tiebeam_bridge::Connector>> {
        Vec::new()
    }

    /// Returns the application's consumers. Each runs beside the leader of every partition of its topic. Default: none.
    #[cfg(feature = "durable")]
    fn consumers(&self, handle: &Handle) -> Vec<ConsumerSpec> {
        let _ = handle;
        Vec::new()
    }

    /// Starts everything else that the application runs on this node, under [`Handle::supervise`], and returns once it
    /// is ready. `settings` is its section of the configuration.
    ///
    /// After an error or a panic, the node undoes what this function has registered, and calls it again. That covers
    /// children, actors that it has started with a name, background tasks, consumers, hosted kinds, offers, functions,
    /// services, names, memberships, presence and subscriptions. Stored data, such as a topic that it has created, stays.
    fn start(&self, handle: Handle, settings: toml::Table) -> BoxFuture<'static, Result<(), AppError>>;

    /// Returns the application's report as JSON, if it has one on this node. Default: none.
    fn report(&self, handle: &Handle) -> Option<String> {
        let _ = handle;
        None
    }
}

/// Lets a program choose its applications at run time, as `Arc<dyn Application>`.
impl<A: Application + ?Sized> Application for Arc<A> {
    fn name(&self) -> &'static str {
        A::name(self)
    }

    #[cfg(feature = "durable")]
    fn workflows(&self, handle: &Handle, registry: &mut Registry) {
        A::workflows(self, handle, registry);
    }

    #[cfg(feature = "durable")]
    fn durable_actors(&self) -> Vec<DurableCode> {
        A::durable_actors(self)
    }

    #[cfg(feature = "node")]
    fn connectors(&self) -> Vec<Arc<dyn tiebeam_bridge::Connector>> {
        A::connectors(self)
    }

    #[cfg(feature = "durable")]
    fn consumers(&self, handle: &Handle) -> Vec<ConsumerSpec> {
        A::consumers(self, handle)
    }

    fn start(&self, handle: Handle, settings: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        A::start(self, handle, settings)
    }

    fn report(&self, handle: &Handle) -> Option<String> {
        A::report(self, handle)
    }
}

/// A kind of durable actors is an application by itself.
#[cfg(feature = "durable")]
impl Application for DurableCode {
    fn name(&self) -> &'static str {
        self.kind()
    }

    fn durable_actors(&self) -> Vec<DurableCode> {
        vec![*self]
    }

    fn start(&self, _: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}
