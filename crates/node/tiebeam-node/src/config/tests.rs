#[cfg(feature = "wasm")]
use std::collections::BTreeSet;
use std::path::Path;

#[cfg(feature = "wasm")]
use toml::{Table, Value};

#[cfg(feature = "wasm")]
use super::known_keys::known_keys;
use super::*;

const VALID: &str = r#"
    [node]
    id = 1
    name = "core-1"
    role = "core"
    [listen]
    [tls]
    ca = "ca.pem"
    cert = "cert.pem"
    key = "key.pem"
    [cluster]
    name = "test"
    cookie = "0123456789abcdef"
    cores = { 1 = "127.0.0.1:4400" }
"#;

fn parse(text: &str, overrides: &[(&str, &str)]) -> Result<Config, String> {
    let overrides = overrides.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    Config::parse(Path::new("node.toml"), text, overrides).map_err(|e| e.to_string())
}

/// Returns the files in `configs/`: the name, the text, and the text with all commented keys enabled.
/// They allow modules, as the whole command does by default.
#[cfg(feature = "wasm")]
fn examples() -> Vec<(String, String, String)> {
    let uncommented = |line: &str| {
        let key = line.strip_prefix("# ").filter(|key| {
            let name = key.split(" = ").next().filter(|name| name.len() < key.len());
            name.is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'))
        });
        format!("{}\n", key.unwrap_or(line))
    };
    let files = std::fs::read_dir(Path::new(env!("CARGO_WORKSPACE_DIR")).join("configs")).unwrap();
    let files = files.map(|file| file.unwrap().path()).filter(|path| path.is_file()).map(|path| {
        let text = std::fs::read_to_string(&path).unwrap();
        let whole = text.lines().map(uncommented).collect();
        (path.display().to_string(), text, whole)
    });
    files.collect()
}

/// Fails if a key is added, renamed or gets another default without a change in `configs/`.
#[cfg(feature = "wasm")]
#[test]
fn examples_are_valid_and_have_every_key_with_its_default() {
    let mut named = BTreeSet::new();
    for (name, text, whole) in examples() {
        let config = parse(&text, &[]).unwrap();
        assert_eq!(parse(&whole, &[]).unwrap(), config, "{name} has a comment with another default");
        let table: Table = whole.parse().unwrap();
        let keys =
            table.iter().flat_map(|(section, keys)| keys.as_table().unwrap().keys().map(move |key| (section, key)));
        named.extend(keys.map(|(section, key)| format!("{section}.{key}")));
    }
    assert_eq!(named, known_keys().map(|(section, key, _)| format!("{section}.{key}")).collect());
}

/// In a container, the environment may be the only source of configuration.
#[cfg(all(feature = "encryption", feature = "wasm"))]
#[test]
fn environment_alone_can_set_all_keys() {
    // An empty variable for the key is refused.
    const TEST_KEY: &str = "AGE-SECRET-KEY-PQ-1CJ60KZZR5HWWY855N6VJPNVJKAP4ZPAW2YJCCCKJGWSWDY7Q8SJQWL7JCG";
    fn text(value: &Value) -> String {
        match value {
            Value::String(text) => text.clone(),
            Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
            Value::Table(items) => {
                items.iter().map(|(key, value)| format!("{key}={}", text(value))).collect::<Vec<_>>().join(",")
            }
            other => other.to_string(),
        }
    }
    for (name, _, whole) in examples() {
        let whole = whole
            .replace("encryption_key = \"\"", &format!("encryption_key = {TEST_KEY:?}"))
            .replace("location = \"\"", "location = \"/var/backups/tiebeam\"")
            .replace("revoked_nodes = []", "revoked_nodes = [7, 8]")
            .replace("seeds = []", "seeds = [\"a:1\", \"b:2\"]");
        let table: Table = whole.parse().unwrap();
        let keys =
            table.iter().flat_map(|(section, keys)| keys.as_table().unwrap().iter().map(move |key| (section, key)));
        let vars = keys.map(|(section, (key, value))| (format!("TIEBEAM_{section}_{key}").to_uppercase(), text(value)));
        assert_eq!(Config::parse(Path::new("environment"), "", vars).unwrap(), parse(&whole, &[]).unwrap(), "{name}");
    }
}

#[test]
fn running_node_can_change_only_secrets_and_revocations() {
    let old = parse(VALID, &[]).unwrap();
    let can_reload = |from: &str, to: &str| old.can_reload_as(&parse(&VALID.replace(from, to), &[]).unwrap());
    assert!(can_reload("ca.pem", "other.pem") && can_reload("0123456789abcdef", "another cookie of 16"));
    assert!(can_reload("cores = {", "revoked_nodes = [7]\ncores = {"));
    assert!(!can_reload("[listen]", "[listen]\nhttp = \"127.0.0.1:1\""));
    assert!(!can_reload("name = \"test\"", "name = \"other\""));
}

#[cfg(feature = "node")]
#[test]
fn empty_secret_is_refused_in_a_file_and_in_a_variable() {
    for (lines, key) in [
        ("[backup]\nlocation = '/backups'\nencryption_key = ''", "backup.encryption_key"),
        ("[backup]\nlocation = '/backups'\nencryption_key = \"\\n\"", "backup.encryption_key"),
        ("[backup]\nlocation = '/backups'\nencryption_keys_previous = ['']", "backup.encryption_keys_previous"),
        ("[kafka]\nusers = { ada = ' ' }", "kafka.users"),
        ("[access]\ntokens = { ada = '' }", "access.tokens"),
        ("[otlp_headers]\ntraces = { authorization = '' }", "otlp_headers.traces"),
    ] {
        let error = parse(&format!("{VALID}{lines}"), &[]).unwrap_err();
        assert!(error.contains(key) && error.contains("is empty"), "{lines}: {error}");
    }

    let error = parse(VALID, &[("TIEBEAM_KAFKA_USERS", "ada=")]).unwrap_err();
    assert!(error.contains("kafka.users") && error.contains("is empty"), "{error}");
}

#[test]
fn unknown_key_names_the_nearest() {
    let error = parse(&VALID.replace("cookie =", "cokie ="), &[]).unwrap_err();
    assert_eq!(error, "configuration node.toml has unknown key \"cluster.cokie\"; did you mean \"cluster.cookie\"?");
}

#[test]
fn unknown_section_is_refused() {
    let error = parse(&format!("{VALID}\n[listn]\nquic = \"x\""), &[]).unwrap_err();
    assert!(error.contains("did you mean \"listen.quic\""), "{error}");
}

#[test]
fn environment_overrides_the_file() {
    let config = parse(VALID, &[("TIEBEAM_LISTEN_HTTP", "127.0.0.1:9"), ("TIEBEAM_NODE", "other")]).unwrap();
    assert_eq!(config.listen.http.port(), 9);
    let values = [("TIEBEAM_CLUSTER_RELAY", "false"), ("TIEBEAM_CLUSTER_COOKIE", "1234567890123456")];
    let cluster = parse(VALID, &values).unwrap().cluster;
    assert_eq!((cluster.relay, &*cluster.cookie), (false, "1234567890123456"));
    let error = parse(VALID, &[("TIEBEAM_NODE_ID", "one")]).unwrap_err();
    assert!(error.contains("node.id"), "{error}");
}

#[test]
fn only_an_edge_can_be_temporary() {
    let temporary = ("TIEBEAM_NODE_TEMPORARY", "true");
    let error = parse(VALID, &[temporary]).unwrap_err();
    assert!(error.contains("node.temporary is \"true\": only an edge can be temporary"), "{error}");

    let edge = VALID.replace("id = 1", "id = 7").replace("\"core\"", "\"edge\"");
    assert!(!parse(&edge, &[]).unwrap().node.is_temporary());
    let config = parse(&edge, &[temporary]).unwrap();
    assert!(config.node.is_temporary());

    let written = toml::to_string(&config.node).unwrap();
    assert!(written.contains("\ntemporary = true") && !written.contains("tiebeam-temporary"), "{written}");
}

#[test]
fn cores_are_given_by_address_or_name() {
    let shown = |config: Config| config.cores().iter().map(|(id, at)| format!("{id} {at}")).collect::<Vec<_>>();
    let with_cores = |text| parse(VALID, &[("TIEBEAM_CLUSTER_CORES", text)]);
    let two = with_cores("1=core-1.core:4400, 2=10.0.0.2:4400").unwrap();
    assert_eq!(shown(two), ["n1 dns:core-1.core:4400", "n2 10.0.0.2:4400"]);
    for (text, expected) in [
        ("1=core-1:x", "cluster.cores is \"core-1:x\": a node is at ADDRESS:PORT or NAME:PORT"),
        ("1=file:x", "cluster.cores is \"file:x\": a node is at"),
        ("core-1:4400", "cluster.cores: invalid type: string \"core-1:4400\", expected a map"),
        // Otherwise one of the two would be ignored.
        ("1=a:1,1=b:1", "cluster.cores: invalid type: string \"1=a:1,1=b:1\", expected a map"),
    ] {
        let error = with_cores(text).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn values_out_of_range_are_named() {
    let cases = [
        ("id = 1", "id = 0", "node.id is missing, empty or 0"),
        ("cookie = \"0123456789abcdef\"", "", "cluster.cookie is missing"),
        ("cookie =", "cookie_previous = \"short\"\ncookie =", "cluster.cookie_previous"),
        ("[listen]", "[listen]\nadvertise = \"over here\"", "listen.advertise is \"over here\": a node is at"),
        ("[listen]", "[listen]\nbuffer_bytes = 1", "listen.buffer_bytes is \"1\": expected 65536 to 1073741824"),
        (
            "[listen]",
            "[resources]\nmemory_refuse_percent = 101\n[listen]",
            "memory_refuse_percent is \"101\": expected 10 to 100",
        ),
        ("[listen]", "[services]\nallow_programs = [\"sh\"]\n[listen]", "services.on_core is \"false\""),
        ("[listen]", "labels = { \"\" = \"x\" }\n[listen]", "node.labels is \"1 labels\""),
        ("core-1", "Core 1", "node.name"),
        ("role = \"core\"", "role = \"admin\"", "node.role"),
        ("0123456789abcdef", "short", "cluster.cookie"),
        ("1 = \"127", "x = \"127", "cluster.cores"),
        ("[cluster]", "[join]\nauthority = \"ca\"\ncertificate_hours = 5\n[cluster]", "join.certificate_hours"),
        ("cores = {", "revoked_serials = [\"7A:0B\"]\ncores = {", "cluster.revoked_serials"),
        ("role = \"core\"", "role = \"edge\"", "node.role"),
        ("cores = {", "seeds = [\"core:\"]\ncores = {", "cluster.seeds is \"core:\": a port is a number"),
        ("cores = {", "split = \"oldest\"\ncores = {", "cluster.split"),
        ("cores = {", "edges = \"none\"\ncores = {", "cluster.edges"),
        ("cores = {", "lease_ms = 499\ncores = {", "cluster.lease_ms is \"499\""),
        ("role = \"core\"", "role = \"core\"\ndrain_ms = 60001", "node.drain_ms is \"60001\""),
        ("[listen]", "[tasks]\nhosts = [\"http://a\"]\n[listen]", "tasks.hosts is \"http://a\""),
        ("[listen]", "[kafka]\npartitions = 1001\n[listen]", "kafka.partitions is \"1001\": expected 1 to 1000"),
        ("[listen]", "[kafka]\nconsumer_session_timeout_ms = 6000\n[listen]", "expected 100 to 3000"),
        ("[listen]", "[kafka]\nlisten = \"here:x\"\n[listen]", "kafka.listen is \"here:x\""),
        ("[listen]", "[kafka]\nadvertise = \"here\"\n[listen]", "kafka.advertise is \"here\""),
        ("[listen]", "[kafka]\nusers = { ada = 5 }\n[listen]", "kafka.users.ada: expected a string"),
    ];
    for (from, to, key) in cases {
        let error = parse(&VALID.replace(from, to), &[]).unwrap_err();
        assert!(error.contains(key), "{to}: {error}");
    }
}

/// Fails if an error or the debug output contains the cookie, or if an error doesn't say where the mistake is.
#[test]
fn errors_never_repeat_a_secret() {
    let secret = "0123456789abcdef";
    for (from, to, expected) in [
        // A quotation mark is missing.
        ("cookie = \"0123456789abcdef\"", "cookie = \"0123456789abcdef", "line 13, column"),
        ("cookie = \"0123456789abcdef\"", "cookie = 0123456789abcdef", ", key cookie: "),
        ("cookie = \"0123456789abcdef\"", "cookie \"0123456789abcdef\"", "line 13, column"),
        ("cookie = \"0123456789abcdef\"", "cookie = [\"0123456789abcdef\"]", "cluster.cookie: expected a string"),
        ("cookie = \"0123456789abcdef\"", "cookie = \"0123456789abcdef\"\ncookie = \"0123456789abcdef\"", "line 14"),
        ("key = \"key.pem\"", "key = \"-----BEGIN PRIVATE KEY-----0123456789abcdef\"", "tls.key is \"(secret)\""),
    ] {
        let text = VALID.replace(from, to);
        assert_ne!(text, VALID);
        let error = parse(&text, &[]).unwrap_err();
        assert!(error.contains(expected) && !error.contains(secret), "{to}: {error}");
    }
    let error = parse(&VALID.replace("\"0123456789abcdef\"", "123456789012345678"), &[]).unwrap_err();
    assert!(error.contains("cluster.cookie: expected a string") && !error.contains("12345"), "{error}");
    let mut config = parse(&format!("{VALID}[apps.shop]\npassword = \"{secret}\""), &[]).unwrap();
    config.cluster.cookie_previous = secret.to_owned();
    config.kafka.users.insert("ada".to_owned(), secret.to_owned());
    let shown = format!("{config:?}");
    assert!(shown.contains("\"shop\"") && shown.contains("127.0.0.1:4400") && !shown.contains(secret), "{shown}");
}

#[test]
fn credentials_of_collectors_are_checked_and_never_shown() {
    let url = "TIEBEAM_TRACES_OTLP";
    let headers = "TIEBEAM_OTLP_HEADERS_TRACES";
    for (values, expected) in [
        ([(url, "ftp://ada:sesame@otel"), (headers, "")], "traces.otlp is \"(secret)\": expected a URL"),
        ([(url, "http://otel"), (headers, "Bearer sesame")], "otlp_headers.traces: expected a string"),
        ([(url, "http://otel"), (headers, "Key: sesame=a")], "otlp_headers.traces is \"(secret)\": expected names"),
        ([(url, ""), (headers, "Key=sesame")], "traces.otlp names no collector"),
    ] {
        let error = parse(VALID, &values).unwrap_err();
        assert!(error.contains(expected) && !error.contains("sesame"), "{error}");
    }
    let metrics = ("TIEBEAM_METRICS_OTLP", "http://otel?key=sesame");
    let config = parse(VALID, &[(url, "http://ada:sesame@otel"), (headers, "X-Key=sesame=="), metrics]).unwrap();
    assert_eq!(config.otlp_headers.traces["X-Key"], "sesame==");
    let shown = format!("{config:?}");
    assert!(shown.contains("X-Key") && !shown.contains("sesame"), "{shown}");
}

/// Kafka's clients can connect only if an address is configured. Its port is optional.
#[test]
fn address_for_kafka_has_a_default_port_and_no_default() {
    let listen = |value: &str| parse(VALID, &[("TIEBEAM_KAFKA_LISTEN", value)]).unwrap().kafka_listen();
    assert_eq!(listen(""), None);
    assert_eq!(listen("127.0.0.1"), "127.0.0.1:9092".parse().ok());
    assert_eq!(listen("0.0.0.0:19092"), "0.0.0.0:19092".parse().ok());
}

/// Values from secrets and files often end with a line end.
#[test]
fn white_space_around_a_value_is_ignored() {
    let typed = [
        ("TIEBEAM_NODE_ID", " 1\n"),
        ("TIEBEAM_NODE_ROLE", "core\r\n"),
        ("TIEBEAM_TLS_KEY", "key.pem\n"),
        ("TIEBEAM_CLUSTER_RELAY", "true\n"),
        ("TIEBEAM_CLUSTER_CORES", "1 = 127.0.0.1:4400\n"),
        ("TIEBEAM_CLUSTER_REVOKED_SERIALS", "0A\n0B\n"),
    ];
    let mut expected = parse(VALID, &[]).unwrap();
    expected.cluster.revoked_serials = vec!["0A".to_owned(), "0B".to_owned()];
    assert_eq!(parse(VALID, &typed).unwrap(), expected);
    // Nodes of earlier versions prove the untrimmed cookie.
    let cluster = parse(VALID, &[("TIEBEAM_CLUSTER_COOKIE", "another cookie of 16\n")]).unwrap().cluster;
    assert_eq!((&*cluster.cookie, &*cluster.cookie_previous), ("another cookie of 16", "another cookie of 16\n"));
}

/// Fails if a node starts with an empty directory beside its data, which an earlier version wrote to the untrimmed
/// path.
#[test]
fn directory_with_white_space_in_its_name_is_found_again() {
    let site = tempfile::tempdir().unwrap();
    let clean = site.path().join("data");
    let typed = site.path().join("data\n");
    let load = || parse(VALID, &[("TIEBEAM_NODE_DIR", typed.to_str().unwrap())]);
    assert_eq!(load().unwrap().node.dir, clean);
    std::fs::create_dir(&typed).unwrap();
    assert_eq!(load().unwrap().node.dir, typed);
    std::fs::create_dir(&clean).unwrap();
    let error = load().unwrap_err();
    assert!(error.contains("node.dir") && error.contains("move away the one"), "{error}");
}

#[test]
fn misspelt_choice_names_the_nearest() {
    for typed in ["Core", "cor", "CORE"] {
        let error = parse(&VALID.replace("role = \"core\"", &format!("role = \"{typed}\"")), &[]).unwrap_err();
        assert!(error.contains("expected core or edge; did you mean \"core\"?"), "{error}");
    }
}

#[test]
fn listen_addresses_are_accepted_in_all_usual_forms() {
    let listen =
        |typed: &str| parse(VALID, &[("TIEBEAM_LISTEN_QUIC", typed)]).map(|config| config.listen.quic.to_string());
    assert_eq!(listen("[::]").as_deref(), Ok("[::]:4400"));
    assert_eq!(listen("http://127.0.0.1:5000/").as_deref(), Ok("127.0.0.1:5000"));
    assert!(["127.0.0.1:4400", "[::1]:4400"].contains(&&*listen("localhost").unwrap()));
    assert!(listen(":4400").unwrap_err().contains("listen.quic is \":4400\": the host is missing"));
    let v6 = |listen| parse(VALID, &[("TIEBEAM_CLUSTER_CORES", "1=[::1],2=[::2]"), ("TIEBEAM_LISTEN_QUIC", listen)]);
    assert!(v6("[::]").is_ok() && v6("0.0.0.0").unwrap_err().contains("all have IPv6 addresses"));
    let at = parse(VALID, &[("TIEBEAM_LISTEN_QUIC", "[::]:5000"), ("TIEBEAM_LISTEN_ADVERTISE", "core-1")]).unwrap();
    assert_eq!(at.advertise().unwrap().to_string(), "dns:core-1:5000");
}

#[test]
fn file_with_byte_order_mark_crlf_or_utf16_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    let expected = parse(VALID, &[]).unwrap();
    let utf16 = std::iter::once(0xfeff).chain(VALID.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for saved in [format!("\u{feff}{}", VALID.replace('\n', "\r\n")).into_bytes(), utf16] {
        std::fs::write(&path, saved).unwrap();
        assert_eq!(Config::load(&path, []).unwrap(), expected);
    }
    std::fs::write(&path, b"# Z\xfcrich").unwrap();
    let error = Config::load(&path, []).unwrap_err().to_string();
    assert!(error.contains("node.toml is not text: line 1, column 4 is not in UTF-8"), "{error}");
}
