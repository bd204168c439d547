//! Tests durable actors from outside: a stock core, an edge with the code, commands, HTTP, pages and a route.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiebeam_node::Config;
use tiebeam_node::durable::Tx;
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, poll_until};

#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: Vec<String>,
}

#[tiebeam_macros::durable]
impl Cart {
    #[call(http)]
    fn add(&self, tx: &mut Tx<Self>, item: String) -> Result<usize, Value> {
        if item == "dodo" {
            return Err(json!({"sold_out": item}));
        }
        tx.timer("expiry", Duration::from_secs(3_600)).add("reminder");
        tx.put_row(&item, &1);
        tx.emit(item);
        Ok(self.items.len() + 1)
    }

    #[call(http)]
    fn add_later(&self, tx: &mut Tx<Self>, item: String) {
        tx.timer("later", Duration::ZERO).add(item);
    }

    #[fold]
    fn added(&mut self, item: String) {
        self.items.push(item);
    }
}

/// Returns the status and the body of the answer.
fn post(node: &NodeFile, path: &str, key: &str, body: &str) -> (u16, Value) {
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build());
    let request = agent.post(format!("http://{}/api/durable/cart/{path}", node.http)).header("Idempotency-Key", key);
    let mut answer = request.send(body).unwrap();
    (answer.status().as_u16(), serde_json::from_str(&answer.body_mut().read_to_string().unwrap()).unwrap())
}

fn page(node: &NodeFile, address: &str) -> String {
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
    agent.get(format!("http://{}/{address}", node.http)).call().unwrap().body_mut().read_to_string().unwrap()
}

#[test]
fn actors_on_an_edge_are_called_shown_and_deleted_through_a_stock_core() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let mut edge = site.node(2, Role::Edge);
    edge.cores.clone_from(&core.cores);
    let _core = site.start(&core.text());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let config = site.write(&(edge.text() + "[apps.cart]\n"));
    let host = runtime
        .block_on(tiebeam_node::start_with_config(Config::load(&config, []).unwrap(), vec![Arc::new(Cart::APP)]))
        .unwrap();
    let expect = |arguments: &[&str], code: i32, text: &str| {
        core.expect(&[&["durable"], arguments].concat(), code, text);
    };
    poll_until(|| core.tiebeam(&["durable", "list"]), |(_, printed)| printed.contains("| cart "));
    expect(&["call", "cart", "bob", "add_later", r#"{"item":"dodo"}"#], 0, "null");

    let item = r#"{"item":"<b>pears</b>"}"#;
    assert_eq!(
        [post(&core, "a%2Fb%20c/add", "1", item), post(&edge, "a%2Fb%20c/add", "\"1\"", item)],
        [(200, json!(1)), (200, json!(1))]
    );
    expect(&["call", "cart", "a/b c", "add", item, "--idempotency-key", "1"], 0, "1");
    assert_eq!(post(&core, "a%2Fb%20c/add", "1", r#"{"item":"figs"}"#).0, 422);
    let (status, problem) = post(&core, "ada/add", "2", r#"{"item":"dodo"}"#);
    assert_eq!((status, &problem["data"]), (409, &json!({"sold_out": "dodo"})));
    assert_eq!([post(&core, "ada/remove", "3", "").0, post(&core, "ada/add", "3", "{").0], [404, 400]);

    expect(&["show", "cart", "a/b c"], 0, r#"{"items":["<b>pears</b>"]}"#);
    expect(&["list", "cart", "--limit", "1"], 0, "there are more than 1 actors");
    let shown = page(&core, "durable-actor?kind=cart&key=a%2Fb+c");
    assert!(
        ["expiry", "History", "&lt;b&gt;pears"].iter().all(|part| shown.contains(part)) && !shown.contains("<b>pears")
    );
    assert!(
        page(&core, "durable").contains("on 1 node")
            && page(&core, "metrics").contains(r#"tiebeam_durable_actors{kind="cart"} 2"#)
    );
    expect(&["delete", "cart", "a/b c"], 0, "is deleted");
    expect(&["show", "cart", "a/b c"], 1, "has stored nothing");

    core.run_ok(&["topic", "create", "orders"]);
    let route = "name = 'orders'\nfrom.topic = 'orders'\nto.actor = 'cart/add'\nstart = 'beginning'\n";
    std::fs::write(site.path("route.toml"), route).unwrap();
    core.run_ok(&["route", "apply", site.path("route.toml").to_str().unwrap()]);
    let record = tiebeam_node::topics::batch::Record::new(r#"{"item":"figs"}"#).with_key("eve");
    runtime.block_on(host.handle().topics().publish("orders", record)).unwrap();
    poll_until(|| core.tiebeam(&["durable", "show", "cart", "eve"]), |(_, printed)| printed.contains(r#"["figs"]"#));

    let letters =
        poll_until(|| core.run_ok(&["durable", "dead-letters", "cart", "--output", "json"]), |all| !all.is_empty());
    assert!(page(&core, "durable-kind?kind=cart").contains("add of the timer later"));
    let id = serde_json::from_str::<Value>(&letters).unwrap()["id"].to_string();
    expect(&["retry", "cart", &id], 0, "is sent again");
    expect(&["discard", "cart", &id], 1, "has no dead letter");
}

#[derive(Default, Serialize, Deserialize)]
struct Wallet {
    units: u128,
}

#[tiebeam_macros::durable]
impl Wallet {
    #[call(http)]
    fn fill(&mut self, tx: &mut Tx<Self>) -> u128 {
        self.units = u128::MAX;
        tx.put_row("last", &self.units);
        self.units
    }
}

#[test]
fn large_integer_keeps_its_digits_in_replies_and_views() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let config = Config::load(&site.write(&(core.text() + "[apps.wallet]\n")), []).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = runtime.block_on(tiebeam_node::start_with_config(config, vec![Arc::new(Wallet::APP)])).unwrap();
    let quoted = format!("\"{}\"", u128::MAX);
    poll_until(
        || core.tiebeam(&["durable", "call", "wallet", "ada", "fill"]),
        |(_, printed)| printed.contains(&quoted),
    );
    assert_eq!(core.run_ok(&["durable", "show", "wallet", "ada"]).matches(&quoted).count(), 2);
    let answer = tiebeam_testkit::http_request(core.http, "POST /api/durable/wallet/ada/fill", "", "");
    assert!(answer.ends_with(&u128::MAX.to_string()), "{answer}");
    runtime.block_on(node.stop());
}
