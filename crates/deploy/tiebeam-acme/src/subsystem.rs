use std::fmt;

use tiebeam_admin::Operations;
use tiebeam_subsystem::{Branch, Check, Context, InvalidValue, Replicas, Subsystem, Tree, task};

use crate::issuer::Issuer;
use crate::settings::AcmeSettings;
use crate::store::Store;
use crate::{operations, problems};

/// The subsystem of the ingress's certificates. Every node serves their operations.
pub struct Acme {
    context: Context,
    /// `None` on an edge.
    replicas: Option<Replicas>,
    issuer: Option<Issuer>,
}

impl Acme {
    /// Makes the subsystem. A core passes its `replicas`, and orders certificates if it has `settings`.
    ///
    /// # Errors
    /// If the file `services.acme_ca` can't be used.
    pub fn new(
        context: &Context,
        replicas: Option<Replicas>,
        settings: Option<AcmeSettings>,
    ) -> Result<Self, InvalidValue> {
        let mut acme = Self { context: context.clone(), replicas, issuer: None };
        if let Some(settings) = settings {
            let client = settings.client()?;
            acme.issuer = Some(Issuer { context: context.clone(), store: Store(context.kv.clone()), settings, client });
        }
        Ok(acme)
    }
}

impl fmt::Debug for Acme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acme").finish_non_exhaustive()
    }
}

impl Subsystem for Acme {
    fn supervise(&mut self, tree: &Tree) {
        if let Some(issuer) = self.issuer.clone() {
            tree.branch(Branch::Orchestration).child(task("acme", move || issuer.clone().run()));
        }
    }

    fn checks(&self) -> Vec<Check> {
        let hosts = self.replicas.clone().map(|replicas| problems::check_hosts(self.context.clone(), replicas));
        let version = self.issuer.as_ref().map(|_| problems::check_version(self.context.clone()));
        hosts.into_iter().chain(version).collect()
    }

    fn operations(&self) -> Operations {
        operations::operations(&self.context)
    }
}
