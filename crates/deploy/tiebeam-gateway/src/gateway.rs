use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_actor::{Actor, Dispatch, Offer, Pid, System};
use tiebeam_cluster::Cluster;
use tiebeam_metrics::Scrape;
use tiebeam_world::lock;

use crate::backend::Backend;
use crate::client::{DeploymentClient, Route, Wake};
use crate::endpoint::Endpoint;
use crate::traffic;
use crate::transport::Transport;

/// The number of deployments at which a node forgets the breakers of those that no client uses.
const ROUTES_MAX: usize = 4096;

/// Calls deployments, and passes calls to the instances on this node. Cheap to clone.
#[derive(Clone)]
pub struct Gateway(Arc<Inner>);

struct Inner {
    system: System,
    transport: Arc<Transport>,
    wake: Wake,
    routes: Mutex<BTreeMap<String, Arc<Route>>>,
    /// Makes the backends of the offered actors that take JSON, by the name of their offer.
    json_offers: Mutex<BTreeMap<&'static str, JsonBackend>>,
}

type JsonBackend = fn(&System, Pid) -> Backend;

impl Gateway {
    /// Makes the gateway of a node, which answers the calls of other nodes from now on.
    #[must_use]
    #[doc(hidden)]
    pub fn new(cluster: Cluster, system: System, wake: Wake) -> Self {
        let transport = Arc::new(Transport::new(cluster));
        Self(Arc::new(Inner { system, transport, wake, routes: Mutex::default(), json_offers: Mutex::default() }))
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.0.transport.cluster
    }

    /// Returns a client of the deployment `name`, which need not exist yet.
    #[must_use]
    pub fn client(&self, name: &str) -> DeploymentClient {
        let mut routes = lock(&self.0.routes);
        if let Some(route) = routes.get(name) {
            return DeploymentClient::new(Arc::clone(route));
        }
        if routes.len() >= ROUTES_MAX {
            routes.retain(|_, route| Arc::strong_count(route) > 1);
        }
        let route = Arc::new(Route::new(name, Arc::clone(&self.0.transport), Arc::clone(&self.0.wake)));
        routes.insert(name.to_owned(), Arc::clone(&route));
        DeploymentClient::new(route)
    }

    /// Lets HTTP clients and [`DeploymentClient`]s call the deployed actors of `offer` on this node: the JSON of each
    /// call becomes a message `M`, and the reply becomes JSON. Use an enum for several kinds of calls. Call this before
    /// the actor is offered, as in `accept_json::<AddItem, _, _, _>(&CART)`.
    pub fn accept_json<M, A, Q, Mode>(&self, offer: &Offer<A, Q>)
    where
        A: Actor + Dispatch<M, Mode, Answer: Serialize>,
        M: DeserializeOwned + Send + 'static,
        Mode: 'static,
    {
        let backend: JsonBackend = |system, actor| Backend::json::<A, M, Mode>(system.addr(actor));
        lock(&self.0.json_offers).insert(offer.name(), backend);
    }

    /// Returns the backend of an actor that was started from the offer with this name.
    #[must_use]
    #[doc(hidden)]
    pub fn actor_backend(&self, offer: &str, actor: Pid) -> Backend {
        let backend = match lock(&self.0.json_offers).get(offer) {
            Some(backend) => backend(&self.0.system, actor),
            None => Backend::refusing("its actor takes no JSON; hint: let the program that offers it call accept_json"),
        };
        backend.with_actor(actor)
    }

    /// Makes the endpoint of an instance on this node. It gets calls once it is [registered](Endpoint::register).
    #[must_use]
    #[doc(hidden)]
    pub fn endpoint(&self, backend: Backend) -> Endpoint {
        let transport = &self.0.transport;
        Endpoint::new(transport.endpoints.clone(), transport.cluster.services(), self.0.system.clone(), backend)
    }
}

/// Writes the metrics of the requests that this node has passed to deployments.
pub fn measure_traffic(gateway: &Gateway, scrape: &mut Scrape) {
    let routes: Vec<Arc<Route>> = lock(&gateway.0.routes).values().cloned().collect();
    traffic::measure(routes.iter().map(|route| (route.service.as_str(), &route.traffic)), scrape);
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").finish_non_exhaustive()
    }
}
