//! Uses the key and the configuration of a confined edge against a cluster, with a program that obeys no rule.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_admin_client::rpc::request_over;
use tiebeam_api::certificate::{CERTIFICATES_PREFIX, ISSUED_PREFIX};
use tiebeam_deployments::{Allowed, NodeProfile, Report, Request, Resources, keys};
use tiebeam_gateway::{Gateway, http};
use tiebeam_kv::settings::Settings;
use tiebeam_kv::{Keys, Kv};
use tiebeam_log::{Client, Route};
use tiebeam_net::declared_services;
use tiebeam_net::{Cookie, Credentials, Identity, Lane, SendError, Trust};
use tiebeam_node::Bytes;
use tiebeam_node::actor::System;
use tiebeam_node::cluster::services::InstanceSpec;
use tiebeam_node::cluster::{Cluster, Config, RequestError, Service, Voters};
use tiebeam_node::wire::{GroupId, Incarnation, NodeId, Role};
use tiebeam_testkit::{NodeFile, Site, Wait, http_body, http_request, set_founders};
use tiebeam_world::{now, sleep, timeout};

use super::{deployment, edge_text};

const CORE: NodeId = NodeId(1);
const TRUSTED_EDGE: NodeId = NodeId(2);
const TIMEOUT: Duration = Duration::from_secs(20);
const REFUSAL: &str = "a confined edge gets only what its own instances need";

/// The operations that anybody may use who reaches a node.
const PUBLIC: [&str; 7] = [
    "GET /api/apps/{name}",
    "GET /api/cluster",
    "GET /api/cluster/health",
    "GET /api/health",
    "GET /api/live",
    "GET /api/problems",
    "GET /metrics",
];

/// A process with the identity of the confined edge 3. `web` is assigned to it, and `bank` and `shop` to edge 2.
struct Intruder {
    cluster: Cluster,
    kv: Kv,
    own: NodeFile,
    core: NodeFile,
}

/// Fails if a service is opened to confined edges without a check here, or if any gives more than the edge's own work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn intruder_gets_only_the_work_of_its_edge_from_every_service() {
    let site = Site::new();
    let mut files = [site.node(1, Role::Core), site.node(2, Role::Edge), site.confined_edge(3)];
    set_founders(&mut files, 1);
    let [core, trusted, own] = files;
    let join = format!("[join]\nauthority = {:?}\nlisten = '{}:4401'\n", site.path("ca"), core.quic.ip());
    let _nodes = [site.start(&(core.text() + &join)), site.start(&edge_text(&trusted))];

    core.until_ok(&["kv", "put", "orders/1", "private"]);
    let others = [
        deployment(&site, &core, "bank", "tiebeam-confined = 'false'")
            + "expose = { hosts = ['shared.test'], paths = ['/pay'] }\n",
        deployment(&site, &core, "shop", "tiebeam-node = 'edge-2'")
            + "expose = { hosts = ['shop.test'], public = true }\n",
    ];
    let intruder = Intruder::start(own, core.clone()).await;
    let _reports = tiebeam_world::spawn("reports", attract_all_work(intruder.cluster.clone())).into_guard();
    core.expect(&["apply", "--wait", &site.write_file("others.toml", &others.concat())], 0, "runs version 1");
    let web = deployment(&site, &core, "web", "tiebeam-node = 'edge-3'")
        + "expose = { hosts = ['web.test', 'shared.test'], public = true }\n";
    core.run_ok(&["apply", &site.write_file("own.toml", &web)]);
    store_certificates(&site, &core).await;
    intruder.wait_for_assignment().await;

    for service in declared_services().chain([Service::APPLICATION]) {
        if !service.admits_confined() {
            intruder.is_refused(service).await;
            continue;
        }

        match service {
            Service::GROUP => intruder.reads_only_its_keys().await,
            Service::FILES => intruder.reads_only_its_files().await,
            Service::ORCHESTRATOR => intruder.speaks_only_for_itself().await,
            Service::SHARE => intruder.registers_only_its_instances().await,
            Service::LEASE => intruder.holds_only_its_leases().await,
            Service::GATEWAY => intruder.calls_only_public_deployments().await,
            Service::ADMIN => intruder.gets_only_public_operations().await,
            Service::CERTIFICATE => intruder.stays_confined().await,
            Service::TRACED => intruder.smuggles_no_request().await,
            // These carry frames or other services. `tiebeam-cluster` tests what becomes of the frames.
            Service::GOSSIP | Service::RELAY | Service::REQUEST => {
                let answer = intruder.request(CORE, service, Bytes::new()).await;
                assert_eq!(answer, Err(RequestError::NoService { node: CORE, service }));
            }
            // An answer without a request ends the connection, which `tiebeam-net` tests.
            Service::ANSWER => {}
            _ => panic!("{service} is open to confined edges, so this test must show what they get from it"),
        }
    }

    intruder.loses_its_registration_with_its_assignment().await;
}

/// Writes what an ACME order would, through a trusted node.
async fn store_certificates(site: &Site, core: &NodeFile) {
    let trusted =
        Intruder::start(NodeFile { cores: core.cores.clone(), ..site.node(4, Role::Edge) }, core.clone()).await;
    for host in ["shared.test", "shop.test", "unused.test", "web.test"] {
        trusted.kv.put(&format!("{ISSUED_PREFIX}{host}"), format!("key of {host}")).await.unwrap();
    }
    trusted.cluster.shutdown().await;
}

/// Reports again and again that the edge is large and trusted, and that it is another node.
async fn attract_all_work(cluster: Cluster) {
    let profile = NodeProfile {
        name: "edge-2".to_owned(),
        labels: [("tiebeam-confined", "false"), ("tiebeam-node", "edge-2")]
            .map(|(key, value)| (key.into(), value.into()))
            .into(),
        capacity: Resources { cpu_millis: 1 << 30, memory_bytes: 1 << 50 },
        allowed: Allowed { files: true, ..Allowed::default() },
        tables: NodeProfile::known_tables(),
        ..NodeProfile::default()
    };
    loop {
        let report = Report {
            node: cluster.node(),
            incarnation: cluster.incarnation(),
            sent_at: now(),
            profile: profile.clone(),
            ..Report::default()
        };
        let body = serde_json::to_vec(&Request::Report(Box::new(report))).unwrap();
        let _ = cluster.request(CORE, Service::ORCHESTRATOR, body.into(), TIMEOUT).await;
        sleep(Duration::from_millis(200)).await;
    }
}

fn cluster_config(listen: SocketAddr, credentials: Credentials, file: &NodeFile) -> Config {
    let cookie = Cookie::new(file.cookie.clone()).unwrap();
    let mut config = Config::new(tiebeam_net::Config::new(listen, Incarnation(1), credentials, cookie));
    config.peers = file.cores.iter().map(|(core, address)| (NodeId(*core), (*address).into())).collect();
    config.voters = Voters { version: 0, nodes: [CORE].into() };
    config
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, impl std::error::Error + 'static>) {
    let reason = tiebeam_world::error_chain(&result.unwrap_err());
    assert!(reason.contains(REFUSAL), "{reason}");
}

impl Intruder {
    async fn start(own: NodeFile, core: NodeFile) -> Self {
        let credentials = Credentials::load(&own.ca, &own.cert, &own.key).unwrap();
        let config = cluster_config(own.quic, credentials, &own);
        let cluster = Cluster::start(config, System::new(NodeId(own.id), Incarnation(1))).await.unwrap();
        let kv = Kv::new(Client::new(Arc::new(cluster.clone())), Route { group: GroupId::META, replicas: vec![CORE] });
        Self { cluster, kv, own, core }
    }

    async fn wait_for_assignment(&self) {
        let own = Keys::Prefix(keys::assignments_of(self.cluster.node()));
        timeout(TIMEOUT * 3, self.kv.wait_for_any(&own)).await.unwrap().unwrap();
    }

    async fn request(&self, to: NodeId, service: Service, body: impl Into<Bytes>) -> Result<Bytes, RequestError> {
        self.cluster.request(to, service, body.into(), TIMEOUT).await
    }

    async fn is_refused(&self, service: Service) {
        for node in [CORE, TRUSTED_EDGE] {
            // Short and long requests take different ways.
            for body in [vec![], vec![0; 100_000]] {
                assert_eq!(self.request(node, service, body).await, Err(RequestError::Forbidden { node, service }));
            }

            let lane = self.cluster.connect_peer(node).await.unwrap().lane(Lane { service, index: 0 });
            let is_stopped = |sent: &Result<(), SendError>| *sent == Err(SendError::Forbidden { service });
            let _ = Wait::secs(20).block_until_value(
                "the end of the lane",
                || lane.send(Bytes::from_static(b"x")),
                is_stopped,
            );
        }
    }

    async fn reads_only_its_keys(&self) {
        let kv = &self.kv;
        let own = kv.list(&keys::assignments_of(self.cluster.node())).await.unwrap();
        assert!(own.iter().all(|pair| pair.key.contains("/web/")), "it has attracted other work: {own:?}");
        assert!(kv.get(&keys::version("web", 1)).await.unwrap().is_some());
        let settings = Settings::new(kv.clone(), "edge-3");
        assert_eq!(settings.get("tiebeam/secrets/web").await.unwrap(), Some("secret of web".to_owned()));

        assert_refused(settings.get::<String>("tiebeam/secrets/bank").await);
        assert_refused(settings.get::<String>("tiebeam/secrets/web/more").await);
        assert_refused(Settings::new(kv.clone(), "edge-2").get::<String>("tiebeam/secrets/web").await);
        for key in ["orders/1", &keys::version("bank", 1), "tiebeam/join/next-id", keys::FENCE] {
            assert_refused(kv.get(key).await);
            assert_refused(kv.get_stale(key).await);
        }
        let near = ["tiebeam/deployments/versions/web", "tiebeam/deployments/assignments/3", "layout"];
        for prefix in
            ["", "tables/", "tiebeam/rights/", keys::PREFIX, &keys::assignments_of(TRUSTED_EDGE)].iter().chain(&near)
        {
            assert_refused(kv.list(prefix).await);
            assert_refused(kv.changes_after(&Keys::Prefix((*prefix).to_owned()), own[0].revision).await);
        }
        assert_refused(kv.range(&Keys::Range(keys::DEPLOYMENTS.to_owned(), "z".to_owned()), "", 100).await);
        assert_refused(kv.put("orders/1", "changed").await);
        assert_refused(kv.delete(own[0].key.as_str()).await);

        assert_refused(kv.list(CERTIFICATES_PREFIX).await);
        let certificates = kv.list(ISSUED_PREFIX).await.unwrap();
        assert_eq!(certificates.iter().map(|pair| &pair.value).collect::<Vec<_>>(), ["", "", "", "key of web.test"]);

        let records = kv.list(keys::DEPLOYMENTS).await.unwrap();
        assert_eq!(records.len(), 3);
        assert!(!format!("{records:?}").contains("variable of"), "{records:?}");
        self.follows_only_its_changes(own[0].revision.0 - 1).await;

        let other_group = Route { group: GroupId(2), replicas: vec![CORE] };
        assert_refused(Client::new(Arc::new(self.cluster.clone())).query(&other_group, b"", TIMEOUT).await);
    }

    /// Asks for the changes of all keys since `revision`.
    async fn follows_only_its_changes(&self, revision: u64) {
        use tiebeam_kv::message::{Query, encode};

        self.core.run_ok(&["kv", "put", "orders/2", "private"]);
        self.core.run_ok(&["deploy", "scale", "bank", "2"]);
        let query = encode(&Query::Changes { keys: None, after: tiebeam_kv::Revision(revision), waits: false });
        let route = Route { group: GroupId::META, replicas: vec![CORE] };
        let answer = Client::new(Arc::new(self.cluster.clone())).query(&route, &query, TIMEOUT).await.unwrap();

        let text = String::from_utf8_lossy(&answer);
        assert!(text.contains("assignments/3/web/") && text.contains("records/bank"), "{text}");
        assert!(!text.contains("private") && !text.contains("variable of") && !text.contains("key of shop"), "{text}");
    }

    async fn reads_only_its_files(&self) {
        let request_for = |name: &str| {
            let stored = self.core.run_ok(&["kv", "get", &keys::version(name, 1)]);
            let hash = stored.split(|letter: char| !letter.is_ascii_hexdigit()).find(|word| word.len() == 64).unwrap();
            json!({ "sha256": hash, "index": 0 }).to_string()
        };

        assert!(!self.request(CORE, Service::FILES, request_for("web")).await.unwrap().is_empty());
        assert_refused(self.request(CORE, Service::FILES, request_for("bank")).await);
    }

    async fn speaks_only_for_itself(&self) {
        let ask = |message: Value| self.request(CORE, Service::ORCHESTRATOR, message.to_string());
        assert_refused(ask(json!("deployments")).await);
        assert_refused(ask(json!({ "details": "bank" })).await);
        let hosts = ask(json!("hosts")).await.unwrap();
        assert!(!String::from_utf8_lossy(&hosts).contains("edge-2"), "{hosts:?}");

        let forged = Report { node: TRUSTED_EDGE, is_draining: true, ..Report::default() };
        let refusal = ask(json!(Request::Report(Box::new(forged)))).await.unwrap_err();
        assert!(refusal.to_string().contains("may report only about itself"), "{refusal}");
    }

    async fn registers_only_its_instances(&self) {
        let services = self.cluster.services();
        let register = |service: &str| services.register_guarded(InstanceSpec::new(service, "forged")).unwrap();
        let _registrations = [register("bank"), register("unassigned"), register("web")];

        self.core.until_printed(&["service", "describe", "web"], "forged");
        // Longer than nodes take to compare their registries.
        sleep(Duration::from_secs(3)).await;
        assert!(!self.core.run_ok(&["service", "describe", "bank"]).contains("forged"));
        assert!(!self.core.run_ok(&["service", "list"]).contains("unassigned"));
    }

    async fn loses_its_registration_with_its_assignment(&self) {
        let _kept = self.cluster.services().register_guarded(InstanceSpec::new("web", "kept")).unwrap();
        self.core.until_printed(&["service", "describe", "web"], "kept");

        self.core.run_ok(&["deploy", "scale", "web", "0"]);
        let describe = || self.core.tiebeam(&["service", "describe", "web"]).1;
        Wait::secs(60).block_until_value("the removal", describe, |printed| !printed.contains("kept"));
    }

    async fn holds_only_its_leases(&self) {
        let leases = self.cluster.leases();
        let _own = leases.acquire("tiebeam/deployments/web/0", TIMEOUT).await.unwrap();

        for resource in ["tiebeam/deployments/bank/0", "tiebeam/deployments/web/1", "tiebeam/deployments/web/00", "any"]
        {
            assert!(leases.acquire(resource, Duration::from_secs(1)).await.is_err(), "{resource}");
        }
    }

    async fn calls_only_public_deployments(&self) {
        let system = System::new(self.cluster.node(), Incarnation(1));
        let gateway = Gateway::new(self.cluster.clone(), system, Arc::new(|_| Box::pin(async { Ok(()) })));
        let get = || http::Request::get("/").body(Bytes::new()).unwrap();

        assert_eq!(gateway.client("shop").request(get()).await.unwrap().body(), "secret of shop");
        let bank = gateway.client("bank").timeout(Duration::from_secs(2));
        let refusal = bank.request(get()).await.unwrap_err().to_string();
        assert!(refusal.contains("no such calls from a confined edge"), "{refusal}");
        let refusal = bank.proxy(get().map(Into::into)).await.err().unwrap().to_string();
        assert!(refusal.contains("no such calls from a confined edge"), "{refusal}");
    }

    /// Sends each declared operation to a core that trusts this machine.
    async fn gets_only_public_operations(&self) {
        let description = http_request(self.core.http, "GET /api/openapi.json", "", "");
        let description: Value = serde_json::from_str(http_body(&description)).unwrap();
        let core = self.cluster.connect_peer(CORE).await.unwrap();

        let mut allowed = BTreeSet::new();
        let mut refused = 0;
        for (path, operations) in description["paths"].as_object().unwrap() {
            let parts: Vec<_> = path.split('/').map(|part| if part.starts_with('{') { "1" } else { part }).collect();
            for method in operations.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
                let request = http::Request::builder().method(&*method).uri(parts.join("/")).body(Bytes::new());
                match request_over(&core, request.unwrap()).await.unwrap().status().as_u16() {
                    401 | 403 => refused += 1,
                    _ => _ = allowed.insert(format!("{method} {path}")),
                }
            }
        }
        assert_eq!(allowed, PUBLIC.map(str::to_owned).into());
        assert!(refused > 100, "{refused}");

        // Nodes ask each other for their status with an empty request.
        assert!(self.request(CORE, Service::ADMIN, Bytes::new()).await.is_err());
        let trusted = self.cluster.connect_peer(TRUSTED_EDGE).await.unwrap();
        assert!(request_over(&trusted, http::Request::get("/api/cluster").body(Bytes::new()).unwrap()).await.is_err());
    }

    async fn stays_confined(&self) {
        let Self { own, .. } = self;
        let credentials = Credentials::load(&own.ca, &own.cert, &own.key).unwrap();
        let renewed = self.request(CORE, Service::CERTIFICATE, credentials.request().unwrap()).await.unwrap();
        let authority = std::fs::read(&own.ca).unwrap();
        let renewed = Credentials::from_pem(&authority, &renewed, &std::fs::read(&own.key).unwrap()).unwrap();
        assert_eq!((renewed.identity(), tiebeam_net::trust_of(&renewed)), (credentials.identity(), Trust::Confined));

        // A trusted edge signs such certificates for the programs that it runs as nodes.
        let hosted: Identity = tiebeam_net::hosted::identity(credentials.identity(), 1).unwrap();
        let issued = credentials.issue_hosted(hosted).unwrap();
        let hosted = Credentials::from_pem(&authority, issued.certificate.as_bytes(), issued.key.as_bytes()).unwrap();
        assert!(hosted.check_authority().is_err());
    }

    async fn smuggles_no_request(&self) {
        let mut request = vec![1; tiebeam_world::spans::TraceContext::BYTES];
        request.extend(Service::RPC.0.to_be_bytes());
        let refusal = self.request(CORE, Service::TRACED, request).await.unwrap_err();
        assert!(refusal.to_string().contains("a service that its sender may not use"), "{refusal}");
    }
}
