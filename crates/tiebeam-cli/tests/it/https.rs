//! HTTPS on a real node, with curl as the client and certificates from openssl.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use tiebeam_net::ca::Issued;
use tiebeam_net::{Identity, Validity};
use tiebeam_node::wire::{NodeId, Role};
use tiebeam_node::{AccessRole, token_entry};
use tiebeam_testkit::{CLUSTER, NodeFile, Process, Site};

const RENEWED: &str = "new certificate for HTTPS is in use";
const EC: &str = "ecparam -genkey -name prime256v1";

pub(crate) fn openssl(site: &Site, arguments: &str) {
    let output = Command::new("openssl").args(arguments.split(' ')).current_dir(site.dir.path()).output().unwrap();
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8(output.stderr).unwrap());
}

/// Writes `NAME.key` with the command `key`, and a self-signed `NAME.pem` for the node's address.
fn self_signed(site: &Site, node: &NodeFile, name: &str, key: &str) {
    let (command, options) = key.split_once(' ').unwrap();
    openssl(site, &format!("{command} -out {name}.key {options}"));
    let names = format!("subjectAltName=IP:{}", node.http.ip());
    openssl(site, &format!("req -x509 -key {name}.key -subj /CN={name} -days 30 -addext {names} -out {name}.pem"));
}

fn install(site: &Site, name: &str) {
    for kind in ["pem", "key"] {
        std::fs::copy(site.path(&format!("{name}.{kind}")), site.path(&format!("web.{kind}"))).unwrap();
    }
}

fn config(site: &Site, node: &NodeFile, cert: &str, key: &str) -> String {
    format!("{}[https]\nenabled = true\ncert = {:?}\nkey = {:?}\n", node.text(), site.path(cert), site.path(key))
}

fn curl_command(site: &Site, arguments: &[&str]) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-sSiN", "--noproxy", "*", "--max-time", "120"]).args(arguments).current_dir(site.dir.path());
    curl
}

/// Returns the answer with its head, or curl's error.
pub(crate) fn curl(site: &Site, arguments: &[&str]) -> String {
    let output = curl_command(site, arguments).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Asks a node that must have a certificate of `authority`.
fn ask(site: &Site, node: &NodeFile, authority: &str, path: &str, more: &[&str]) -> String {
    curl(site, &[&["--cacert", authority, &format!("https://{}{path}", node.http)], more].concat())
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in\n{text}");
}

/// Fails if a kind of key is refused, a renewal needs a restart or closes a connection, or a bad file is used.
#[test]
fn certificates_are_renewed_while_connections_stay() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    self_signed(&site, &file, "pkcs8", "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384");
    self_signed(&site, &file, "pkcs1", "genrsa -traditional 2048");
    self_signed(&site, &file, "sec1", EC);
    install(&site, "pkcs8");
    let node = site.start(&config(&site, &file, "web.pem", "web.key"));
    let put = |authority, value| {
        let answer = ask(&site, &file, authority, "/api/kv/a", &["-X", "PUT", "-d", value, "--retry", "9"]);
        assert_has(&answer, &["200 OK"]);
    };
    put("pkcs8.pem", "first");
    let url = format!("https://{}/api/watch?prefix=a&after=0", file.http);
    let mut watch = curl_command(&site, &["--cacert", "pkcs8.pem", &url]).stdout(Stdio::piped()).spawn().unwrap();
    let mut events = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(events.any(|line| line.contains("200 OK")));

    install(&site, "pkcs1");
    node.until(RENEWED);
    put("pkcs1.pem", "second");
    assert_has(&ask(&site, &file, "pkcs8.pem", "/", &[]), &["curl: (60)"]);

    std::fs::copy(site.path("sec1.key"), site.path("web.key")).unwrap();
    assert_has(&node.until("the previous certificate stays in use"), &["https.key", "web.key", "belongs to none"]);
    node.send_sighup();
    assert_has(&node.until("the previous one stays in effect"), &["https.key", "web.key"]);
    put("pkcs1.pem", "third");

    // One file from Windows, in which the server's certificate isn't the first.
    let all = ["ca/ca.pem", "sec1.key", "sec1.pem"].map(|name| std::fs::read_to_string(site.path(name)).unwrap());
    std::fs::write(site.path("all.pem"), format!("\u{feff}{}", all.concat().replace('\n', "\r\n"))).unwrap();
    site.write(&config(&site, &file, "all.pem", "all.pem"));
    node.send_sighup();
    node.until("configuration read again");
    put("sec1.pem", "last");

    assert!(events.any(|line| line.contains("last")), "the first connection was closed");
    watch.kill().unwrap();
    watch.wait().unwrap();
    let metrics = ask(&site, &file, "sec1.pem", "/metrics", &[]);
    let value = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok()).unwrap();
    assert_eq!((value("tiebeam_admin_certificate_left_seconds") / 86_400.0).round(), 30.0);
    assert_eq!(value("tiebeam_admin_failed_handshakes_total"), 1.0);
}

/// Fails if curl refuses the node's certificate under its name, or if HTTPS doesn't follow its rotation.
#[test]
fn certificate_of_the_node_is_served_and_rotated() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = site.start(&format!("{}[https]\nenabled = true\n", file.text()));
    let identity = Identity { node: NodeId(1), name: file.name.clone(), role: Role::Core, cluster: CLUSTER.to_owned() };
    assert_has(&node.until("HTTPS uses the node's certificate"), &[&identity.dns_name()]);
    let to = format!("::{}", file.http);
    let url = format!("https://{}/api/audit", identity.dns_name());
    let shown = || curl(&site, &["--cacert", "ca/ca.pem", "--connect-to", &to, "-w", "%{certs}", &url]);
    let write = |issued: Issued| {
        issued.write(&site.path("certs")).unwrap();
        issued.certificate
    };
    assert_has(&shown(), &["200 OK", &std::fs::read_to_string(&file.cert).unwrap()]);
    let address = format!("https://{}", file.http);
    let ca = site.path("ca/ca.pem").display().to_string();
    let members = ["cluster", "members", "--node", &address, "--ca", &ca];
    assert_has(&file.tiebeam(&members).1, &["can't be reached with TLS", "--tls-server-name"]);
    assert_has(&file.run_ok(&[&members[..], &["--tls-server-name", &identity.dns_name()]].concat()), &["core-1"]);
    let renewed = write(site.authority.issue(identity.clone()).unwrap());
    node.until(RENEWED);
    assert_has(&shown(), &["200 OK", &renewed]);
    write(site.authority.issue_valid(identity, Validity { from_ms: 0, until_ms: 1_000 }).unwrap());
    assert_has(&node.until("files for HTTPS can't be used"), &["tls.cert", "has expired"]);
    assert_has(&shown(), &["200 OK", &renewed]);
}

/// Fails if plain HTTP is served beyond health checks, a token could leak through it, or a silent client stays.
#[test]
fn plain_http_only_reports_health() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    self_signed(&site, &file, "web", EC);
    let entry = token_entry(AccessRole::Viewer, "secret");
    let text = format!("{}[access]\ntokens = {{ ada = {entry:?} }}\n", config(&site, &file, "web.pem", "web.key"));
    let node = Process::start(&site.write(&text));
    assert_has(&node.until("node started"), &[&format!("https://{}/", file.http)]);
    let mut silent = TcpStream::connect(file.http).unwrap();

    for path in ["/", "/metrics", "/api/kv/a"] {
        let answer = curl(&site, &[&format!("http://{}{path}", file.http)]);
        assert_has(&answer, &["400 Bad Request", "this address serves HTTPS", "https://"]);
    }
    assert_eq!(file.tiebeam(&["node", "health", "--live"]).0, 0);

    let address = format!("https://{}", file.http);
    let ca = site.path("web.pem").display().to_string();
    let put = ["kv", "put", "a", "1", "--node", &address, "--token", "secret"];
    let (code, untrusted) = file.tiebeam(&put);
    assert!(code == 3 && untrusted.contains("--ca"), "{untrusted}");
    assert_has(&file.tiebeam(&[&put[..], &["--ca", &ca]].concat()).1, &["ada is a viewer"]);

    let sign_in = |scheme| {
        let origin = format!("Origin: {scheme}://{}", file.http);
        ask(&site, &file, "web.pem", "/sign-in", &["-d", "token=secret", "-H", &origin])
    };
    assert_has(&sign_in("https"), &["303 See Other", "tiebeam-token=secret", "; Secure"]);
    assert_has(&sign_in("http"), &["403 Forbidden", "pages of other sites"]);

    silent.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    assert_eq!(silent.read(&mut [0]).unwrap(), 0);
}

#[test]
fn errors_at_the_start_name_key_and_file() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    self_signed(&site, &file, "web", EC);
    self_signed(&site, &file, "other", EC);
    self_signed(&site, &file, "short", "genrsa 1024");
    openssl(&site, "pkey -in web.key -aes128 -passout pass:word -out locked.key");
    for (cert, key, parts) in [
        ("missing.pem", "web.key", ["https.cert DIR/missing.pem", "No such file"]),
        ("web.key", "web.key", ["https.cert DIR/web.key", "expected a certificate"]),
        ("web.pem", "web.pem", ["https.key DIR/web.pem", "expected a private key"]),
        ("web.pem", "other.key", ["https.key DIR/other.key", "belongs to none"]),
        ("web.pem", "locked.key", ["https.key DIR/locked.key", "passphrase"]),
        ("short.pem", "short.key", ["https.key DIR/short.key", "isn't supported"]),
    ] {
        assert_has(&site.refused(&config(&site, &file, cert, key)), &parts);
    }
    for (section, parts) in [
        ("enabled = true\ncert = 'a'", ["https.key", "set together"]),
        ("cert = 'a'\nkey = 'b'", ["https.enabled", "https.cert is set"]),
        ("enabled = true\ncert = 'a'\nkey = '-----BEGIN'", ["https.key is \"(secret)\"", "not its content"]),
    ] {
        assert_has(&site.refused(&format!("{}[https]\n{section}\n", file.text())), &parts);
    }
}

#[test]
fn damaged_certificates_hold_back_neither_revocations_nor_the_end_of_tokens_and_their_streams() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    self_signed(&site, &file, "good", EC);
    install(&site, "good");
    let text = config(&site, &file, "web.pem", "web.key");
    let token = token_entry(AccessRole::Viewer, "sesame");
    let node = site.start(&format!("{text}[access.tokens]\nada = {token:?}\n"));
    let identity = Identity { node: NodeId(0), name: "bob".to_owned(), role: Role::Admin, cluster: CLUSTER.to_owned() };
    let (cert, key) = site.authority.issue(identity).unwrap().write(&site.path("ca")).unwrap();
    std::fs::write(site.path("ca/cookie"), tiebeam_testkit::COOKIE).unwrap();
    let to = file.quic.to_string();
    let as_bob = ["--to", &to, "--identity", cert.to_str().unwrap(), "kv", "put", "a", "1"];
    file.run_ok(&as_bob);
    let url = format!("https://{}/api/watch?prefix=a&after=0", file.http);
    let headers = ["Authorization: Bearer sesame", "X-Local: yes"];
    let watches = headers.map(|header| {
        let mut curl = curl_command(&site, &["--cacert", "good.pem", "-H", header, &url]);
        let mut watch = curl.stdout(Stdio::piped()).spawn().unwrap();
        let mut status = String::new();
        BufReader::new(watch.stdout.as_mut().unwrap()).read_line(&mut status).unwrap();
        assert_has(&status, &["200 OK"]);
        watch
    });

    let bob = tiebeam_net::Credentials::load(&site.path("ca/ca.pem"), &cert, &key).unwrap();
    let revoked = format!("[cluster]\nrevoked_serials = [\"{}\"]\n", bob.serial());
    site.write(&(text.replace("[cluster]\n", &revoked) + "trust_local = false\n"));
    std::fs::write(site.path("web.pem"), "damaged").unwrap();
    std::fs::write(&file.cert, "damaged").unwrap();
    node.send_sighup();
    node.until("the rest was applied");
    for mut watch in watches {
        assert!(watch.wait().unwrap().success(), "the stream ran until curl's time limit");
    }
    for header in headers {
        assert_has(&ask(&site, &file, "good.pem", "/api/kv/a", &["-H", header]), &["403"]);
    }
    assert_has(&file.tiebeam(&as_bob).1, &["revoked"]);
}
