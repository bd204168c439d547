//! Data and commands of released versions still work; see `testbed/releases/README.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tempfile::TempDir;
use tiebeam_api::ClusterView;
use tiebeam_net::ca::Authority;
use tiebeam_node::{Config, Credentials};
use tiebeam_testkit::{Process, Wait};
use tiebeam_world::testkit::claim_loopback_address;

use crate::EXE;

/// Longest wait for one answer; another node may have it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the folders of the releases that have this file.
fn releases(file: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_WORKSPACE_DIR")).join("testbed/releases");
    let entries = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let found: Vec<PathBuf> = entries.filter(|path| path.join(file).exists()).collect();
    assert!(!found.is_empty(), "no release in {} has {file}", folder.display());
    found
}

/// Nodes that run on the data of a release.
struct ReleasedCluster {
    nodes: Vec<(Config, Process)>,
    _dir: TempDir,
}

impl ReleasedCluster {
    /// Unpacks a directory and starts all nodes that it holds, at a host of their own.
    fn start(archive: &Path) -> Self {
        let dir = tempfile::tempdir().unwrap();
        unpack(archive, dir.path());
        let cluster = only_entry(&dir.path().join(".tiebeam"));
        let host = claim_loopback_address().to_string();
        let mut nodes = Vec::new();
        for file in files(&cluster).into_iter().filter(|path| path.extension().is_some_and(|ending| ending == "toml")) {
            let text = std::fs::read_to_string(&file).unwrap();
            std::fs::write(&file, relocate_config(&text, dir.path(), &host)).unwrap();
            let config = Config::load(&file, []).unwrap();
            renew_if_expired(&config, &cluster);
            nodes.push((config, Process::start(&file)));
        }
        Self { nodes, _dir: dir }
    }

    fn get_json<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        self.get_json_from_each(path).next()
    }

    /// The answers of the nodes that answer.
    fn get_json_from_each<T: DeserializeOwned>(&self, path: &str) -> impl Iterator<Item = T> {
        self.nodes.iter().filter_map(move |(config, _)| get_json(config.listen.http, path))
    }

    /// Repeats a request until the answer is the stored data.
    fn until_equal<T: PartialEq + std::fmt::Debug>(&self, stored: &T, mut fetch: impl FnMut(&Self) -> Option<T>) {
        let what = format!("the stored {stored:?}");
        Wait::secs(300).every_ms(200).block_until_value(&what, || fetch(self), |found| found.as_ref() == Some(stored));
    }
}

fn agent() -> ureq::Agent {
    ureq::Agent::config_builder().proxy(None).timeout_global(Some(ANSWER_TIMEOUT)).build().into()
}

fn get_json<T: DeserializeOwned>(address: SocketAddr, path: &str) -> Option<T> {
    let mut answer = agent().get(format!("http://{address}{path}")).call().ok()?;
    serde_json::from_slice(&answer.body_mut().with_config().limit(u64::MAX).read_to_vec().ok()?).ok()
}

fn unpack(archive: &Path, dir: &Path) {
    let tar = zstd::decode_all(std::fs::File::open(archive).unwrap()).unwrap();
    let mut child = Command::new("tar").arg("-x").current_dir(dir).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(&tar).unwrap();
    assert!(child.wait().unwrap().success());
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = dir.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn only_entry(dir: &Path) -> PathBuf {
    let [entry] = files(dir).try_into().unwrap();
    entry
}

/// Configurations name files by absolute path and addresses by host: those of the machine on which they were made.
fn relocate_config(text: &str, dir: &Path, host: &str) -> String {
    let quoted = text.split('"').enumerate().map(|(index, part)| {
        if index % 2 == 0 {
            return part.to_owned();
        }
        if let Some((_, path)) = part.split_once("/.tiebeam/") {
            return dir.join(".tiebeam").join(path).display().to_string();
        }
        match part.rsplit_once(':') {
            Some((_, port)) if part.starts_with("127.") => format!("{host}:{port}"),
            _ => part.to_owned(),
        }
    });
    quoted.collect::<Vec<_>>().join("\"")
}

/// Certificates are valid for a year, and the stored data must be usable for longer.
fn renew_if_expired(config: &Config, cluster: &Path) {
    let credentials = Credentials::load(&config.tls.ca, &config.tls.cert, &config.tls.key).unwrap();
    if !credentials.validity().contains(tiebeam_node::world::wall_clock_ms()) {
        let issued = Authority::load(&cluster.join("ca")).unwrap().issue(credentials.identity().clone()).unwrap();
        issued.write(&cluster.join("certs")).unwrap();
    }
}

/// A key as the API and `tiebeam kv list` write it.
#[derive(Clone, Debug, PartialEq, Deserialize)]
struct Pair {
    key: String,
    value: Option<String>,
    hex: Option<String>,
    revision: u64,
}

#[derive(Deserialize)]
struct Page {
    pairs: Vec<Pair>,
}

#[test]
fn keys_of_released_versions_are_read_with_values_and_revisions() {
    for release in releases("single.tar.zst") {
        let lines = zstd::decode_all(std::fs::File::open(release.join("single-keys.jsonl.zst")).unwrap()).unwrap();
        let stored: Vec<Pair> =
            serde_json::Deserializer::from_slice(&lines).into_iter().collect::<Result<_, _>>().unwrap();
        assert!(!stored.is_empty());
        let node = ReleasedCluster::start(&release.join("single.tar.zst"));
        node.until_equal(&stored, |node| Some(node.get_json::<Page>("/api/kv")?.pairs));
    }
}

/// What a cluster holds, added up over its groups.
#[derive(Debug, Default, PartialEq, Deserialize)]
struct ClusterTotals {
    records: u64,
    read: u64,
    completed: u64,
    compensated: u64,
}

#[test]
fn records_offsets_and_workflows_of_released_versions_are_read() {
    for release in releases("cluster.tar.zst") {
        let stored: ClusterTotals =
            serde_json::from_slice(&std::fs::read(release.join("cluster.json")).unwrap()).unwrap();
        let nodes = ReleasedCluster::start(&release.join("cluster.tar.zst"));
        assert_eq!(nodes.nodes.len(), 5);
        // Only the leader of a partition reports it, and leaders change while the nodes start. So the results of
        // several requests are combined.
        let mut partitions = BTreeMap::new();
        let mut workflows = BTreeMap::new();
        nodes.until_equal(&stored, |nodes| {
            let views = nodes.get_json_from_each::<ClusterView>("/api/cluster");
            for status in views.flat_map(|view| view.members).filter_map(|member| member.status) {
                for partition in status.partitions {
                    let read: u64 = partition.consumers.iter().map(|consumer| consumer.offset).sum();
                    let seen = partitions.entry((partition.topic, partition.partition)).or_insert((0, 0));
                    *seen = (partition.end_offset.max(seen.0), read.max(seen.1));
                }
                for partition in status.workflows {
                    let completed = partition.counts.completed;
                    let compensated = partition.counts.compensated;
                    let seen = workflows.entry(partition.partition).or_insert((0, 0));
                    *seen = (completed.max(seen.0), compensated.max(seen.1));
                }
            }
            Some(ClusterTotals {
                records: partitions.values().map(|(records, _)| records).sum(),
                read: partitions.values().map(|(_, read)| read).sum(),
                completed: workflows.values().map(|(completed, _)| completed).sum(),
                compensated: workflows.values().map(|(_, compensated)| compensated).sum(),
            })
        });
    }
}

/// What the HTTP API of a release answered.
#[derive(Deserialize)]
struct Answers {
    /// The answers by path.
    get: BTreeMap<String, Value>,
    signals: Vec<Signal>,
}

/// A signal for a waiting workflow, and the result with which it then ends.
#[derive(Deserialize)]
struct Signal {
    id: String,
    name: String,
    payload: Value,
    result: Value,
}

/// The routes with their methods, and the metrics.
#[derive(Deserialize)]
struct Offered {
    routes: BTreeMap<String, Vec<String>>,
    metrics: Vec<String>,
}

#[test]
fn services_of_released_versions_answer_as_before_and_waiting_workflows_finish() {
    for release in releases("services.tar.zst") {
        let text = zstd::decode_all(std::fs::File::open(release.join("services.json.zst")).unwrap()).unwrap();
        let Answers { get, signals } = serde_json::from_slice(&text).unwrap();
        assert!(!get.is_empty() && !signals.is_empty());
        let nodes = ReleasedCluster::start(&release.join("services.tar.zst"));
        for (path, mut stored) in get {
            // The revision of the whole store grows when nodes start.
            if let Some(fields) = stored.as_object_mut() {
                fields.remove("revision");
            }
            nodes.until_equal(&stored, |nodes| Some(without_new_fields(nodes.get_json(&path)?, &stored)));
        }
        let core = nodes.nodes[0].0.listen.http;
        for Signal { id, name, payload, result } in signals {
            let url = format!("http://{core}/api/workflows/{id}/signals/{name}");
            nodes.until_equal(&(), |_| agent().post(&url).send(payload.to_string()).ok().map(drop));
            nodes.until_equal(&result, |nodes| {
                serde_json::from_str(nodes.get_json::<Value>(&format!("/api/workflows/{id}"))?["result"].as_str()?).ok()
            });
        }
        let offered: Offered = serde_json::from_slice(&std::fs::read(release.join("http.json")).unwrap()).unwrap();
        nodes.until_equal(&Vec::new(), |_| gone(&offered, core));
    }
}

/// Removes the fields that `stored` doesn't have, since later versions may add some.
fn without_new_fields(mut found: Value, stored: &Value) -> Value {
    match &mut found {
        Value::Object(fields) if stored.is_object() => {
            fields.retain(|name, _| stored.get(name).is_some());
            fields.iter_mut().for_each(|(name, field)| *field = without_new_fields(field.take(), &stored[name]));
        }
        Value::Array(items) => {
            items.iter_mut().enumerate().for_each(|(at, item)| *item = without_new_fields(item.take(), &stored[at]));
        }
        _ => {}
    }
    found
}

/// Returns the routes and metrics that a node doesn't offer.
fn gone(offered: &Offered, node: SocketAddr) -> Option<Vec<String>> {
    let description: Value = get_json(node, "/api/openapi.json")?;
    let metrics = agent().get(format!("http://{node}/metrics")).call().ok()?.body_mut().read_to_string().ok()?;
    let routes = offered.routes.iter().flat_map(|(path, methods)| methods.iter().map(move |method| (path, method)));
    let routes = routes.filter(|(path, method)| description["paths"][*path][*method].is_null());
    let names = offered.metrics.iter().filter(|name| !metrics.contains(&format!("# TYPE {name} ")));
    Some(routes.map(|(path, method)| format!("{method} {path}")).chain(names.cloned()).collect())
}

/// A command as its help lists it.
#[derive(Debug, Deserialize)]
struct ReleasedCommand {
    flags: BTreeSet<String>,
    /// Placeholders in the line `Usage:`, required ones in `<>`.
    arguments: Vec<String>,
}

#[test]
fn commands_and_flags_of_released_versions_still_exist() {
    let mut broken = Vec::new();
    for release in releases("commands.json") {
        let text = std::fs::read(release.join("commands.json")).unwrap();
        let commands: BTreeMap<String, ReleasedCommand> = serde_json::from_slice(&text).unwrap();
        for (command, released) in commands {
            let output = Command::new(EXE).args(command.split_whitespace()).arg("--help").output().unwrap();
            let help = String::from_utf8(output.stdout).unwrap();
            if !output.status.success() {
                broken.push(format!("command {command:?} is gone"));
                continue;
            }
            let mut found = flags(&help);
            // The lists from 51780a2 to f10d5a0 took this word from the description of `--dir`. It never was a flag.
            found.extend((command == "proxy").then(|| "--role".to_owned()));
            broken.extend(released.flags.difference(&found).map(|flag| format!("{command} {flag} is gone")));
            let required = required(&help);
            let was = released.arguments.iter().filter(|name| name.starts_with('<')).count();
            if required > was {
                broken.push(format!("{command} needs {required} arguments, not {was}"));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// The options at the beginnings of lines, as in `  -h, --help  Print help`.
fn flags(help: &str) -> BTreeSet<String> {
    let options = help.lines().map(str::trim_start).filter(|line| line.starts_with('-'));
    let names = options.flat_map(|line| line.split([' ', ',', '=']).take_while(|word| !word.starts_with('<')));
    names.filter(|word| word.starts_with("--")).map(str::to_owned).collect()
}

/// How many arguments must be given, as the line `Usage:` says.
fn required(help: &str) -> usize {
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap_or_default();
    usage.split_whitespace().filter(|word| word.starts_with('<') && *word != "<COMMAND>").count()
}
