//! The listener for services on real nodes, with curl as the client.

mod acme;

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use tiebeam_node::wire::Role;
use tiebeam_testkit::{Process, Site, http_request, http_send, http_status, poll_until, scrape_metrics, signal};

use crate::cluster::Cluster;
use crate::https::{assert_has, curl, openssl};

const HTTP_PORT: u16 = 4080;
const HEALTH: &str = "/.tiebeam/health";
const PUBLIC: &str = "protocol = 'http'\n[expose]\npublic = true\n";

impl Cluster {
    /// Prepares a core, and an edge that runs `echo.py`. The one that listens also gets the commands.
    fn with_listener_on(role: Role) -> Self {
        let mut cluster = Self::new(1, 1).with_permits();
        cluster.site.write_file("echo.py", include_str!("listener/echo.py"));
        cluster.target = usize::from(role == Role::Edge);
        cluster
    }

    /// Starts both nodes, with further `keys` for the listener.
    fn listen(mut self, keys: &str) -> Self {
        for index in 0..2 {
            let section = self.services_section(index, if index == self.target { keys } else { "" });
            self.start_node(index, &section);
        }
        for node in &self.nodes {
            node.until_ok(&["deploy", "list"]);
        }
        self
    }

    /// Starts the edge again, as a process that the caller owns.
    fn start_edge_again(&self, keys: &str) -> Process {
        self.site.start(&(self.edge().text() + &self.services_section(1, keys)))
    }

    fn services_section(&self, index: usize, keys: &str) -> String {
        let mut text = "[services]\n".to_owned();
        if self.nodes[index].role == Role::Edge {
            text += &format!("allow_programs = ['python3 {}']\n", self.site.path("echo.py").display());
        }
        if index == self.target {
            let address = self.address(HTTP_PORT);
            text += &format!("listen = '{address}'\nlisten_tcp = '{}'\n", address.ip());
        }
        format!("{text}{keys}\n")
    }

    fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.node().http.ip(), port)
    }

    fn run(&self, command: &str) -> String {
        self.node().run_ok(&command.split(' ').collect::<Vec<_>>()).trim().to_owned()
    }

    fn apply_echo(&self, name: &str, rest: &str) {
        let script = self.site.path("echo.py");
        let file = self.site.path("deployment.toml");
        let text =
            format!("name = '{name}'\n[update]\nhealthy_after = '0s'\n[program]\ncommand = ['python3', {script:?}]\n");
        std::fs::write(&file, text + rest).unwrap();
        self.node().run_ok(&["deploy", "apply", file.to_str().unwrap()]);
    }

    /// Applies a deployment, and returns its addresses once the listener offers it.
    fn deploy_echo(&self, name: &str, rest: &str) -> String {
        self.apply_echo(name, rest);
        self.node().until_ok(&["service", "address", name]).trim().to_owned()
    }

    fn curl(&self, path: &str, options: &[&str]) -> String {
        let url = format!("http://{}{path}", self.address(HTTP_PORT));
        curl(&self.site, &[&["--path-as-is", url.as_str()], options].concat())
    }

    fn release(&self) {
        std::fs::write(self.site.path("release"), "").unwrap();
    }
}

/// Returns a connection whose answer has begun, and ends only after [`Cluster::release`].
fn hold(address: SocketAddr, prefix: &str, headers: &str) -> BufReader<TcpStream> {
    let stream = http_send(address, &format!("GET {prefix}/held"), headers, "");
    stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    let mut answer = BufReader::new(stream);
    assert!(answer.by_ref().lines().any(|line| line.unwrap() == "begun"));
    answer
}

#[test]
fn request_goes_to_the_most_specific_claim_and_never_to_the_node() {
    let cluster = Cluster::with_listener_on(Role::Core).listen("");
    let address = cluster.deploy_echo("docs", &format!("{PUBLIC}paths = ['/docs']\nstrip_prefix = true"));
    assert_eq!(address, format!("http://{}/docs", cluster.address(HTTP_PORT)));
    cluster.deploy_echo("shop", &format!("{PUBLIC}hosts = ['shop.test', '*.shop.test']"));
    cluster.deploy_echo("api", &format!("{PUBLIC}hosts = ['shop.test']\npaths = ['/api']"));
    for (host, path, expected) in [
        ("SHOP.test.:80", "/api/a%2Fb", r#""name": "api", "version": "1", "path": "/api/a%2Fb""#),
        ("shop.test", "/apis", r#""name": "shop""#),
        ("eu.shop.test", "/docs", r#""name": "shop""#),
        ("other.test", "/docs?page=2", r#""name": "docs", "version": "1", "path": "/?page=2""#),
        ("other.test", "/docs/a", r#""x-forwarded-prefix": "/docs""#),
        ("shop.test", "/api/%2e%2e/admin", "400 Bad Request"),
        ("other.test", "/api/kv", "404 Not Found"),
    ] {
        assert_has(&cluster.curl(path, &["-H", &format!("Host: {host}")]), &[expected]);
    }
    assert_has(&cluster.curl("/docs?page=2", &["-H", "Accept: text/html"]), &["307 ", "location: /docs/?page=2"]);
    let options = ["-H", "X-Forwarded-For: 192.0.2.1", "-H", "Connection: x-forwarded-for"];
    assert_has(&cluster.curl("/docs", &options), &[r#""x-forwarded-for": "127."#]);
    assert_has(&scrape_metrics(cluster.node().http), &[r#"gateway_responses_total{deployment="shop",status="2xx"} 2"#]);
    cluster.run("deploy delete docs");
    poll_until(|| cluster.curl("/docs", &[]), |answer| answer.contains("no deployment exposes"));
}

#[test]
fn deployment_chooses_how_long_its_answers_and_its_drain_may_take() {
    let cluster = Cluster::with_listener_on(Role::Core).listen("answer_timeout_ms = 1000\nidle_timeout_ms = 1000");
    cluster.deploy_echo("slow", PUBLIC);
    assert_has(&cluster.curl("/late", &[]), &["504 "]);

    cluster.deploy_echo("slow", &format!("{PUBLIC}[timeouts]\nanswer = '10m'\ndrain = '1s'"));
    assert_has(&cluster.curl("/late", &[]), &["200 OK"]);

    // Without the drain time, the stop would wait for this answer for ten minutes.
    let _waiting = http_send(cluster.address(HTTP_PORT), "GET /never", "", "");
    poll_until(|| cluster.run("deploy logs slow"), |logs| logs.contains("never answers"));
    cluster.run("deploy scale slow 0 --timeout 1m");
}

#[test]
fn right_to_one_service_opens_no_other_and_its_removal_cuts_a_stream() {
    let cluster = Cluster::with_listener_on(Role::Edge).listen("");
    cluster.deploy_echo("lab", "protocol = 'http'\n[expose]\npaths = ['/']");
    cluster.run("user set ada");
    cluster.run("acl add ada call service other");
    let token = cluster.run("user token ada");
    let bearer = format!("Authorization: Bearer {token}");
    let at_admin_address =
        || curl(&cluster.site, &["-H", &bearer, &format!("http://{}/services/lab", cluster.node().http)]);
    assert_has(&cluster.curl("/", &[]), &["401 Unauthorized", "isn't public"]);
    // This client reads only after it has sent more than the buffers of the sockets hold.
    let large = "x".repeat(16 << 20);
    let headers = format!("{bearer}\r\n");
    assert_has(&http_request(cluster.address(HTTP_PORT), "POST /", "", &large), &["401 Unauthorized"]);
    assert_has(&http_request(cluster.node().http, "POST /services/lab", &headers, &large), &["403 Forbidden"]);
    for answer in [cluster.curl("/", &["-H", &bearer]), at_admin_address()] {
        assert_has(&answer, &["403 Forbidden", "an ACL that allows call on service"]);
    }

    cluster.run("acl add ada call service lab");
    poll_until(|| cluster.curl("/[1-21]", &["-u", "ada:wrong"]), |answers| answers.contains("429 Too Many"));
    let password = format!("anybody:{token}");
    let cookies = format!("tiebeam-token={token}; session=1");
    let with_own =
        cluster.curl("/", &["-H", &format!("Tiebeam-Token: {token}"), "-H", "Authorization: own", "-b", &cookies]);
    assert_has(&with_own, &[r#""authorization": "own""#, r#""cookie": "session=1""#, r#""tiebeam-user": "ada""#]);
    for answer in
        [with_own, cluster.curl("/", &["-H", &bearer]), cluster.curl("/", &["-u", &password]), at_admin_address()]
    {
        assert!(answer.contains("200 OK") && !answer.contains(&token) && !answer.contains("Basic"), "{answer}");
    }
    assert_has(&cluster.curl("/", &["-u", &password, "-H", "Origin: http://other.test"]), &["pages of other sites"]);

    let streams =
        [hold(cluster.address(HTTP_PORT), "", &headers), hold(cluster.node().http, "/services/lab", &headers)];
    let mut unchunked = TcpStream::connect(cluster.address(HTTP_PORT)).unwrap();
    write!(unchunked, "GET /held HTTP/1.0\r\nHost: lab\r\n{bearer}\r\n\r\n").unwrap();
    unchunked.read_exact(&mut [0]).unwrap();
    cluster.run("user delete ada");
    for held in streams {
        assert_eq!(std::io::read_to_string(held).unwrap().trim(), "", "the last chunk would make it look complete");
    }
    assert_eq!(std::io::read_to_string(unchunked).unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(cluster.run("acl list --output json"), "");
}

#[test]
fn removed_right_refuses_the_next_request_and_cuts_the_websocket_of_that_user_alone() {
    let cluster = Cluster::with_listener_on(Role::Core).listen("");
    cluster.deploy_echo("lab", "protocol = 'http'\n[expose]\npaths = ['/']");
    let [(ada, revoked), (_, kept)] = ["ada", "bob"].map(|user| {
        cluster.run(&format!("user set {user}"));
        cluster.run(&format!("acl add {user} call service lab"));
        let bearer = format!("Authorization: Bearer {}", cluster.run(&format!("user token {user}")));
        let upgrade = format!("{bearer}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n");
        (bearer, hold(cluster.address(HTTP_PORT), "", &upgrade))
    });
    cluster.run("acl remove ada call service lab");
    assert_has(&cluster.curl("/", &["-H", &ada]), &["403 Forbidden", "tiebeam-error: denied"]);
    assert_eq!(std::io::read_to_string(revoked).unwrap(), "");
    cluster.release();
    assert_has(&std::io::read_to_string(kept).unwrap(), &[r#""upgrade": "websocket""#, r#""tiebeam-user": "bob""#]);
}

#[test]
fn head_that_is_too_large_or_has_too_many_headers_gets_431() {
    let cluster = Cluster::with_listener_on(Role::Core).listen("");
    cluster.deploy_echo("web", PUBLIC);
    for (count, bytes, status) in [(1, 63 << 10, 200), (1, 640 << 10, 431), (900, 1, 200), (1001, 1, 431)] {
        let headers = format!("Padding: {}\r\n", "x".repeat(bytes)).repeat(count);
        let answer = http_request(cluster.address(HTTP_PORT), "GET /", &headers, "");
        assert_eq!(http_status(&answer), status, "{count} headers of {bytes} bytes");
        // The instance has such limits too, and names itself in each answer.
        assert_eq!(answer.contains("server: BaseHTTP"), status == 200);
    }
}

#[test]
fn raw_target_and_a_request_without_a_host_reach_the_instance_without_via() {
    let cluster = Cluster::with_listener_on(Role::Core).listen("keep_alive_ms = 1000");
    cluster.deploy_echo("web", PUBLIC);
    let address = cluster.address(HTTP_PORT);
    let send = |text: &str| {
        let mut stream = TcpStream::connect(address).unwrap();
        // Only the short idle time ends a connection of HTTP/1.1 before this.
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        std::io::read_to_string(stream).unwrap()
    };

    let answers = send("GET /?q=\"a\" HTTP/1.1\r\nHost: a\r\n\r\nGET /<b> HTTP/1.1\r\nHost: a\r\n\r\n");
    assert_has(&answers, &[r#""path": "/?q=%22a%22""#, r#""path": "/%3Cb%3E""#]);
    assert!(!answers.contains(r#""via""#), "{answers}");
    assert_has(&send("GET / HTTP/1.0\r\n\r\n"), &["200 OK", &format!(r#""host": "{address}""#)]);
    assert_has(&send("GET / HTTP/1.1\r\n\r\n"), &["400 Bad Request", "header Host"]);
}

#[test]
fn access_log_has_each_request_but_no_token_when_the_node_has_stopped() {
    let cluster = Cluster::with_listener_on(Role::Core);
    let missing = cluster.services_section(0, &format!("access_log = {:?}", cluster.site.path("missing/access.log")));
    assert_has(&cluster.site.refused(&(cluster.core().text() + &missing)), &["services.access_log", "can't be opened"]);

    let path = cluster.site.path("access.log");
    let mut cluster = cluster.listen(&format!("access_log = {path:?}\ntrusted_proxies = ['127.0.0.0/8']"));
    cluster.deploy_echo("lab", "protocol = 'http'\n[expose]\npaths = ['/']");
    cluster.run("user set ada --role operator");
    let token = cluster.run("user token ada");
    let bearer = format!("Authorization: Bearer {token}");
    let answer = cluster.curl("/a?b", &["-H", &bearer, "-H", "X-Forwarded-For: 192.0.2.1"]);
    for path in [HEALTH, "/", &format!("/.tiebeam/actors/room/1?token={token}")] {
        cluster.curl(path, &[]);
    }
    assert!(cluster.processes.remove("core-1").unwrap().stop().success());

    let log = std::fs::read_to_string(path).unwrap();
    let lines: Vec<&str> = log.lines().collect();
    assert!(lines.len() == 3 && !log.contains(&token), "{log}");
    let sent = format!(r#""target":"/a?b","status":200,"bytes":{},"#, tiebeam_testkit::http_body(&answer).len());
    assert_has(lines[0], &[r#""client":"192.0.2.1""#, &sent, r#""deployment":"lab","user":"ada""#]);
    assert_has(lines[1], &[r#""status":401"#, r#""error":"denied""#]);
    assert_has(lines[2], &[r#""target":"/.tiebeam/actors/room/1""#]);
}

#[test]
fn https_chooses_its_certificate_by_name_and_renews_it_for_tls_1_2_and_1_3() {
    let cluster = Cluster::with_listener_on(Role::Edge);
    let issue = |site: &Site, file: &str, name: &str| {
        let key = format!("-newkey ed25519 -nodes -keyout {file}.key");
        openssl(site, &format!("req -x509 {key} -subj /CN={file} -addext subjectAltName=DNS:{name} -out {file}.pem"));
    };
    issue(&cluster.site, "a", "a.test");
    issue(&cluster.site, "b", "*.b.test");
    let address = cluster.address(4443);
    let certs = ["a.pem", "b.pem"].map(|file| cluster.site.path(file));
    let keys = ["a.key", "b.key"].map(|file| cluster.site.path(file));
    let cluster =
        cluster.listen(&format!("listen_https = '{address}'\nhttps_certs = {certs:?}\nhttps_keys = {keys:?}"));
    cluster.deploy_echo("web", PUBLIC);
    let get_with = |version: &str, authority: &str, host: &str| {
        let target = format!("::{address}");
        let url = format!("https://{host}/");
        curl(&cluster.site, &["--cacert", authority, "--tls-max", version, "--connect-to", &target, &url])
    };
    let get = |authority: &str, host: &str| get_with("1.3", authority, host);
    assert_has(&get("a.pem", "a.test"), &["HTTP/2 200", r#""host": "a.test""#, r#""x-forwarded-proto": "https""#]);
    assert_has(&get("b.pem", "www.b.test"), &["HTTP/2 200"]);
    assert_has(&get_with("1.2", "b.pem", "www.b.test"), &["HTTP/2 200"]);
    assert_has(&curl(&cluster.site, &[&format!("http://{address}/")]), &["this address serves HTTPS"]);

    std::fs::write(cluster.site.path("a.key"), "damaged").unwrap();
    let problems = format!("http://{}/api/problems", cluster.node().http);
    poll_until(|| curl(&cluster.site, &[&problems]), |answer| answer.contains("certificate_unusable"));
    issue(&cluster.site, "b", "c.test");
    poll_until(|| get("b.pem", "c.test"), |answer| answer.contains("HTTP/2 200"));
    assert_has(&get("a.pem", "a.test"), &["HTTP/2 200"]);
    assert_has(&get_with("1.2", "b.pem", "c.test"), &["HTTP/2 200"]);
}

#[test]
fn listener_serves_and_is_healthy_without_cores_even_after_a_restart() {
    let mut cluster = Cluster::with_listener_on(Role::Edge).listen("handover_ms = 0");
    cluster.deploy_echo("web", PUBLIC);
    for file in ["service-claims", "assignments.json"] {
        poll_until(
            || std::fs::read_to_string(cluster.node().dir.join(file)).unwrap_or_default(),
            |text| text.contains("web"),
        );
    }
    cluster.kill("core-1");
    let node_health = format!("http://{}/api/health", cluster.node().http);
    poll_until(|| curl(&cluster.site, &[&node_health]), |answer| answer.contains("503 Service"));
    assert_has(&cluster.curl(HEALTH, &[]), &["200 OK"]);
    assert_has(&cluster.curl("/", &[]), &[r#""name": "web""#]);

    cluster.processes.clear();
    let edge = cluster.start_edge_again("");
    poll_until(|| cluster.curl("/", &[]), |answer| answer.contains(r#""name": "web""#));
    assert_has(&cluster.curl(HEALTH, &[]), &["200 OK"]);

    drop(edge);
    std::fs::remove_file(cluster.node().dir.join("assignments.json")).unwrap();
    let _without_instance = cluster.start_edge_again("");
    for path in [HEALTH, "/"] {
        poll_until(
            || cluster.curl(path, &[]),
            |answer| answer.contains("503 Service") && answer.contains("since its start"),
        );
    }
}

#[test]
fn running_request_outlasts_an_excess_client_and_the_stop_of_the_node() {
    let mut cluster = Cluster::with_listener_on(Role::Core).listen("connections_max = 1\nstop_timeout_ms = 600000");
    cluster.deploy_echo("web", PUBLIC);
    let held = hold(cluster.address(HTTP_PORT), "", "");
    poll_until(|| cluster.curl("/", &[]), |answer| answer.contains("tiebeam-error: overloaded"));
    let problems = format!("http://{}/api/problems", cluster.node().http);
    poll_until(|| curl(&cluster.site, &[&problems]), |answer| answer.contains("service_listener_full"));

    signal("-TERM", cluster.processes["core-1"].id());
    poll_until(|| TcpStream::connect(cluster.address(HTTP_PORT)).is_err(), |is_closed| *is_closed);
    cluster.release();
    assert_has(&std::io::read_to_string(held).unwrap(), &[r#""name": "web""#, "\r\n0\r\n\r\n"]);
    assert!(cluster.processes.get_mut("core-1").unwrap().wait().success());
}

#[test]
fn tcp_port_is_opened_once_it_is_free_and_stays_through_an_update() {
    let cluster = Cluster::with_listener_on(Role::Core).listen("");
    let address = cluster.address(4379);
    let other_program = TcpListener::bind(address).unwrap();
    let tcp = "[tcp]\nport = 4379\n";
    cluster.apply_echo("store", tcp);
    let problems = format!("http://{}/api/problems", cluster.node().http);
    poll_until(|| curl(&cluster.site, &[&problems]), |answer| answer.contains("service_port_closed"));
    assert_has(&cluster.node().tiebeam(&["service", "address", "store"]).1, &["no running node offers store"]);

    drop(other_program);
    assert_eq!(cluster.deploy_echo("store", tcp), address.to_string());
    poll_until(
        || cluster.nodes[1].tiebeam(&["service", "address", "store"]).1,
        |found| found.trim() == address.to_string(),
    );
    let get = || curl(&cluster.site, &[&format!("http://{address}/")]);
    assert_has(&get(), &["HTTP/1.0 200", r#""version": "1""#]);
    cluster.apply_echo("store", &format!("{tcp}[env]\nRELEASE = '2'"));
    poll_until(get, |answer| answer.contains(r#""version": "2""#));
    cluster.run("deploy delete store");
    poll_until(|| TcpStream::connect(address).is_err(), |is_closed| *is_closed);
}

#[test]
fn node_with_the_same_address_takes_over_the_tcp_port_of_one_that_has_died() {
    let mut cluster = Cluster::with_listener_on(Role::Core).listen("");
    let address = cluster.address(4379);
    assert_eq!(cluster.deploy_echo("store", "[tcp]\nport = 4379\n"), address.to_string());
    // The edge listens only from now on, so the port is the core's.
    cluster.kill("edge-2");
    let _edge = cluster.start_edge_again(&format!("listen_tcp = '{}'", address.ip()));
    let claims = cluster.nodes[1].dir.join("service-claims");
    poll_until(|| std::fs::read_to_string(&claims).unwrap_or_default(), |text| text.contains("store"));
    let url = format!("http://{address}/");
    poll_until(|| curl(&cluster.site, &[&url]), |answer| answer.contains(r#""name": "store""#));

    cluster.processes.clear();
    poll_until(|| curl(&cluster.site, &[&url]), |answer| answer.contains(r#""name": "store""#));
}
