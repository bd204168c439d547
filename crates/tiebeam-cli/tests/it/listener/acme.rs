//! Certificates from Pebble, the ACME server that Let's Encrypt makes for tests. It runs on loopback.

use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tiebeam_api::certificate::{CertificateState, CertificateView};
use tiebeam_testkit::{Process, poll_until};

use super::{HEALTH, HTTP_PORT, PUBLIC};
use crate::cluster::Cluster;
use crate::https::{assert_has, curl, openssl};

const HTTPS_PORT: u16 = 4443;
const HOST: &str = "shop.test";
const DAYS_90: u32 = 90 * 24 * 3600;

/// The authority, and a name server that resolves every host to the node that gets the commands.
struct Pebble {
    _processes: [Process; 2],
    /// The keys with which a core orders from it.
    keys: String,
}

impl Pebble {
    /// Writes its root certificate to `root.pem`. Returns `None` if Pebble isn't installed.
    #[expect(clippy::print_stdout, reason = "a skipped test says so")]
    fn start(cluster: &Cluster, lifetime_seconds: u32) -> Option<Self> {
        if Command::new("pebble").arg("-h").output().is_err() {
            println!("SKIPPED: no pebble on the PATH, so no certificate is ordered (Debian: apt-get install pebble)");
            return None;
        }
        let site = &cluster.site;
        let [api, management, dns, dns_management] = [14000, 15000, 8053, 8055].map(|port| cluster.address(port));
        let ip = api.ip();
        if !site.path("pebble.pem").exists() {
            let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout pebble.key";
            openssl(site, &format!("req -x509 {key} -subj /CN=pebble -addext subjectAltName=IP:{ip} -out pebble.pem"));
        }

        let config = json!({ "pebble": {
            "listenAddress": api,
            "managementListenAddress": management,
            "certificate": site.path("pebble.pem"),
            "privateKey": site.path("pebble.key"),
            "httpPort": HTTP_PORT,
            "certificateValidityPeriod": lifetime_seconds,
        }});
        let mut pebble = Command::new("pebble");
        pebble.args(["-config", &site.write_file("pebble.json", &config.to_string()), "-dnsserver", &dns.to_string()]);
        pebble.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")]);
        let mut names = Command::new("pebble-challtestsrv");
        names.args([format!("-dns01={dns}"), format!("-management={dns_management}"), format!("-defaultIPv4={ip}")]);
        names.args(["-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]);
        let processes = [&mut names, &mut pebble].map(Process::run);

        let fetch = || curl(site, &["--cacert", "pebble.pem", &format!("https://{management}/roots/0")]);
        let root = poll_until(fetch, |answer| answer.contains("END CERTIFICATE"));
        site.write_file("root.pem", &root[root.find("-----BEGIN").unwrap()..]);
        let keys = format!("acme_directory = 'https://{api}/dir'\nacme_ca = {:?}\n", site.path("pebble.pem"));
        Some(Self { _processes: processes, keys })
    }
}

impl Cluster {
    fn with_echo(cores: u64, edges: u64) -> Self {
        let cluster = Self::new(cores, edges).with_permits();
        cluster.site.write_file("echo.py", include_str!("echo.py"));
        cluster
    }

    fn start_with(&mut self, index: usize, keys: &str) {
        self.start_node(index, &self.services_section(index, keys));
    }

    fn https_key(&self) -> String {
        format!("listen_https = '{}'\n", self.address(HTTPS_PORT))
    }

    fn get_https(&self, authority: &str, host: &str, path: &str) -> String {
        let target = format!("::{}", self.address(HTTPS_PORT));
        curl(&self.site, &["--cacert", authority, "--connect-to", &target, &format!("https://{host}{path}")])
    }

    fn until_https_serves(&self) {
        poll_until(|| self.get_https("root.pem", HOST, "/"), |answer| answer.contains("HTTP/2 200"));
    }

    /// Returns the certificate that a client of [`HOST`] gets, as text.
    fn presented(&self) -> String {
        let mut client = Command::new("openssl");
        client.args(["s_client", "-servername", HOST, "-connect", &self.address(HTTPS_PORT).to_string()]);
        let printed = String::from_utf8(client.stdin(Stdio::null()).output().unwrap().stdout).unwrap();
        printed.split("-----").nth(2).expect(&printed).to_owned()
    }

    fn certificates(&self) -> Vec<CertificateView> {
        self.run("certificate list --output json").lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn states(&self) -> Vec<(String, CertificateState)> {
        self.certificates().into_iter().map(|view| (view.host, view.state)).collect()
    }
}

#[test]
fn certificate_is_ordered_once_for_all_edges_and_outlasts_a_restart_without_cores() {
    let mut cluster = Cluster::with_echo(2, 2);
    let Some(pebble) = Pebble::start(&cluster, DAYS_90) else { return };
    for core in [0, 1] {
        cluster.start_with(core, &format!("{}acme_email = 'ops@shop.test'\nacme_domains = ['test']", pebble.keys));
    }
    // One edge has the certificates, and the other answers the challenges although it redirects.
    let key = "-newkey ed25519 -nodes -keyout own.key";
    openssl(&cluster.site, &format!("req -x509 {key} -subj /CN=own -addext subjectAltName=DNS:own.test -out own.pem"));
    let [cert, key] = ["own.pem", "own.key"].map(|file| cluster.site.path(file));
    let https = format!("{}https_certs = [{cert:?}]\nhttps_keys = [{key:?}]", cluster.https_key());
    cluster.start_with(2, &https);
    cluster.start_with(3, "redirect_to_https = true\ntrusted_proxies = ['192.0.2.1']");
    cluster.node().until_ok(&["deploy", "list"]);
    cluster.deploy_echo("shop", &format!("{PUBLIC}hosts = ['{HOST}', 'own.test', '*.shop.test', 'shop.internal']"));

    let valid = ["own.test", HOST].map(|host| (host.to_owned(), CertificateState::Valid));
    poll_until(|| cluster.states(), |states| *states == valid);
    cluster.until_https_serves();
    assert_has(&cluster.get_https("own.pem", "own.test", "/"), &["HTTP/2 200"]);
    assert_has(&cluster.curl("/a?b", &["-H", "Host: shop.test"]), &["308 ", "location: https://shop.test/a?b"]);
    assert_has(&cluster.curl(HEALTH, &[]), &["200 OK"]);

    let issued = "tiebeam/certificates/issued/shop.test";
    let stored: Value = serde_json::from_str(&cluster.run(&format!("kv list {issued} --output json"))).unwrap();
    assert!(stored["revision"].is_u64() && stored["revision"] == stored["created"], "only one core has ordered");
    cluster.expect(&["kv", "put", issued, "x"], 1, "is the cluster's own");
    cluster.run("user set ada --role operator");
    let bearer = format!("Authorization: Bearer {}", cluster.run("user token ada"));
    let url = format!("http://{}/api/kv/{issued}", cluster.core().http);
    poll_until(|| curl(&cluster.site, &["-H", &bearer, &url]), |answer| answer.contains("403 Forbidden"));

    let first = cluster.presented();
    assert_has(&cluster.run("certificate renew shop.test"), &["shop.test has a new certificate"]);
    let second = poll_until(|| cluster.presented(), |presented| *presented != first);
    cluster.expect(&["certificate", "renew", "other.test"], 1, "no deployment has \"other.test\"");
    cluster.expect(&["certificate", "renew", "shop.internal"], 1, "services.acme_domains");

    let file = cluster.nodes[2].dir.join("service-certificates");
    poll_until(|| std::fs::read_to_string(&file).unwrap(), |text| text.contains(second.lines().nth(1).unwrap()));
    cluster.processes.clear();
    cluster.start_with(2, &https);
    assert_eq!(cluster.presented(), second);
}

#[test]
fn failed_order_is_a_problem_and_its_pause_outlasts_a_restart_until_somebody_renews() {
    let mut cluster = Cluster::with_echo(1, 1);
    let Some(pebble) = Pebble::start(&cluster, DAYS_90) else { return };
    cluster.start_with(0, &pebble.keys);
    let section = cluster.services_section(1, &cluster.https_key());
    cluster.start_node(1, &section.replace("\nlisten = ", "\n# listen = "));
    cluster.node().until_ok(&["deploy", "list"]);
    cluster.deploy_echo("shop", &format!("{PUBLIC}hosts = ['{HOST}']"));

    let expected = ["certificate_missing", "ingress_without_certificate", "connection refused"];
    poll_until(|| cluster.get(0, "/api/problems"), |problems| expected.iter().all(|part| problems.contains(part)));
    cluster.expect(&["certificate", "renew", HOST], 1, "connection refused");
    let failed = cluster.certificates();
    assert_eq!(failed[0].state, CertificateState::Failed);

    // The new Pebble doesn't know the account.
    drop(pebble);
    let pebble = Pebble::start(&cluster, DAYS_90).unwrap();
    cluster.processes.clear();
    cluster.start_with(0, &pebble.keys);
    cluster.start_node(1, &section);
    cluster.node().until_ok(&["deploy", "list"]);
    assert_eq!(cluster.certificates(), failed);

    cluster.run("certificate renew shop.test");
    cluster.until_https_serves();
    poll_until(|| cluster.get(0, "/api/problems"), |problems| !problems.contains("certificate"));
}

#[test]
fn certificate_is_renewed_in_time_and_deleted_when_it_has_expired_unused() {
    let mut cluster = Cluster::with_echo(1, 1);
    let Some(pebble) = Pebble::start(&cluster, 30) else { return };
    cluster.start_with(0, &pebble.keys);
    cluster.start_with(1, &cluster.https_key());
    cluster.node().until_ok(&["deploy", "list"]);
    cluster.deploy_echo("shop", &format!("{PUBLIC}hosts = ['{HOST}']"));
    cluster.until_https_serves();

    let first = cluster.presented();
    poll_until(|| cluster.presented(), |presented| *presented != first);
    cluster.until_https_serves();

    cluster.run("deploy delete shop");
    assert_eq!(cluster.states(), [(HOST.to_owned(), CertificateState::Unused)]);
    poll_until(|| cluster.states(), Vec::is_empty);
    let file = cluster.node().dir.join("service-certificates");
    poll_until(|| std::fs::read_to_string(&file).unwrap(), |text| text.ends_with("\n{}"));
}

#[test]
fn restored_cluster_serves_the_certificate_of_the_backup() {
    let repository = tempfile::tempdir().unwrap();
    let backup = format!("[backup]\nlocation = {:?}", repository.path());
    let mut old = Cluster::with_echo(1, 1);
    let Some(pebble) = Pebble::start(&old, DAYS_90) else { return };
    old.start_with(0, &format!("{}{backup}", pebble.keys));
    old.start_with(1, &old.https_key());
    old.node().until_ok(&["deploy", "list"]);
    old.deploy_echo("shop", &format!("{PUBLIC}hosts = ['{HOST}']"));
    old.until_https_serves();
    let job: Value = serde_json::from_str(&old.core().run_ok(&["backup", "create", "--output", "json"])).unwrap();

    let mut new = Cluster::with_echo(1, 0);
    new.start_with(0, &format!("{}{backup}", new.https_key()));
    new.node().until_ok(&["deploy", "list"]);
    new.core().run_ok(&["backup", "restore", job["backup"].as_str().unwrap()]);
    poll_until(|| new.get_https(old.site.path("root.pem").to_str().unwrap(), HOST, HEALTH), |got| got.contains("200"));
    assert_eq!(new.presented(), old.presented());
    assert_eq!(new.certificates(), old.certificates());
    assert_has(&new.run("kv list tiebeam/certificates/accounts/"), &["/dir"]);
}

#[test]
fn directory_on_an_edge_is_refused() {
    let cluster = Cluster::new(1, 1);
    let text = format!("{}[services]\nacme_directory = 'https://127.0.0.1:1/dir'", cluster.edge().text());
    assert_has(&cluster.site.refused(&text), &["services.acme_directory", "only cores order certificates"]);
}
