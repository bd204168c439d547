//! Gives events to actors as a node does. `testbed/suites/modules/modules-test.py` runs compiled ones on real nodes.

#[path = "../../../configs/modules/counter/src/lib.rs"]
#[allow(unsafe_code, reason = "`export!` counts as code of this crate here")]
mod example;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_wire::message::{Format, Schema};

use crate::event::Event;
use crate::export::{Code, Exported, Running, handle};
use crate::sys::NODE;
use crate::{Addr, Ctx, Ref, ReplyTo, State};

const PID: &str = r#"{"node":1,"incarnation":2,"serial":3}"#;

mod old {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct Shop {
        pub(super) cents: u64,
        pub(super) waiting: Vec<ReplyTo<u64>>,
        /// JSON has no such keys.
        pub(super) monitors: BTreeMap<Ref, u8>,
    }

    #[tiebeam::actor(vis = pub(super))]
    impl Shop {
        fn init(cents: u64) -> Result<Self, String> {
            let shop = Self { cents, waiting: Vec::new(), monitors: BTreeMap::new() };
            if cents > 0 { Ok(shop) } else { Err("it is empty".to_owned()) }
        }

        #[call(tag = 1)]
        fn pay(&mut self, cents: u64, times: u64) -> u64 {
            self.cents += cents * times;
            self.cents
        }

        #[call(deferred, tag = 2)]
        fn wait(&mut self, reply_to: ReplyTo<u64>) {
            self.waiting.push(reply_to);
        }

        #[cast(tag = 3)]
        async fn greet(&mut self, other: Addr<Self>, ctx: &mut Ctx<Self>) {
            self.monitors.insert(ctx.monitor(other.pid()), 0);
            self.cents = other.pay(1, 2).timeout(Duration::from_secs(1)).await.unwrap();
        }
    }
}

mod new {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct Shop {
        euros: f64,
        waiting: Vec<ReplyTo<u64>>,
    }

    #[tiebeam::actor(version = 2, vis = pub(super))]
    impl Shop {
        fn init() -> Self {
            Self { euros: 0.0, waiting: Vec::new() }
        }

        fn migrate(_: u32, state: State) -> Result<Self, String> {
            let old: old::Shop = state.read()?;
            Ok(Self { euros: old.cents as f64 / 100.0, waiting: old.waiting })
        }

        fn downgrade(&self, _: u32) -> Result<State, String> {
            State::of(&old::Shop { cents: (self.euros * 100.0) as u64, waiting: Vec::new(), monitors: BTreeMap::new() })
        }

        #[call(tag = 4)]
        fn open(&mut self) -> f64 {
            self.waiting.drain(..).for_each(|caller| caller.send(7));
            self.euros
        }
    }
}

struct Sandbox(Code, Option<Box<dyn Running>>);

impl Sandbox {
    fn of<A: Exported<Sort>, Sort>() -> Self {
        Self(A::CODE, None)
    }

    fn old_shop() -> Self {
        let mut shop = Self::of::<old::Shop, _>();
        shop.event(1, 0, b"100").unwrap();
        shop
    }

    fn event(&mut self, event: u32, number: u32, input: &[u8]) -> Result<Vec<u8>, String> {
        handle(&[self.0], &mut self.1, Event { kind: event, number, call: 9 }, input)
            .map_err(|error| error.to_string())
            .map(|output| output.unwrap_or_else(|| b"later".to_vec()))
    }

    fn json(&mut self, json: &str) -> String {
        self.event(3, 0, json.as_bytes()).map_or_else(|error| error, |reply| String::from_utf8(reply).unwrap())
    }
}

/// Returns the requests so far, each as its head and its body.
fn requests() -> Vec<String> {
    let text =
        |(head, body): (Vec<u8>, Vec<u8>)| format!("{} {}", String::from_utf8(head).unwrap(), body.escape_ascii());
    NODE.with_borrow_mut(|node| node.requests.drain(..).map(text).collect())
}

#[test]
fn module_describes_its_actors_and_a_failed_start_has_its_reason() {
    let mut shop = Sandbox::of::<old::Shop, _>();
    assert_eq!(shop.event(0, 0, b"").unwrap(), br#"{"actors":[{"name":"Shop","version":1}],"durable":[]}"#);
    assert_eq!(shop.event(1, 0, b"0").unwrap_err(), r#"{"Other":"it is empty"}"#);
    assert!(shop.event(1, 0, b"null").unwrap_err().contains("the arguments don't fit Shop"));
    assert!(shop.event(9, 0, b"null").unwrap_err().contains("the arguments don't fit Shop"));
    assert_eq!(shop.event(9, 0, b"0"), Ok(Vec::new()), "init doesn't run");
}

#[test]
fn json_names_one_method_with_its_arguments() {
    let mut shop = Sandbox::old_shop();
    assert_eq!([shop.json(r#"{"pay": [2, 3]}"#), shop.json(r#""wait""#)], ["106", "later"]);
    assert!(shop.json(r#"{"pay": 2}"#).starts_with("the arguments don't fit pay: "));
    for wrong in ["", "pay", "{}", r#""buy""#, r#"{"pay": [1, 1], "wait": null}"#] {
        assert!(shop.json(wrong).ends_with("its methods are pay, wait, greet"), "{wrong}");
    }
}

#[test]
fn messages_are_checked_as_between_nodes() {
    let mut shop = Sandbox::old_shop();
    let reply = Schema::of::<u64>();
    let message = Schema::of::<(u64, u64)>().with_reply(reply).encode(Format::Checked, &(2_u64, 3_u64)).unwrap();
    assert_eq!(shop.event(2, 1, &Schema::STABLE.encode(Format::Plain, &(1_u64, 1_u64)).unwrap()).unwrap(), [1, 101]);
    assert_eq!(reply.decode::<u64>(&shop.event(2, 1, &message).unwrap()).unwrap(), 107);
    let other = Schema::of::<(u32, u32)>().with_reply(reply).encode(Format::Checked, &(2_u32, 3_u32)).unwrap();
    assert!(shop.event(2, 1, &other).unwrap_err().contains("sender uses another type"));
    assert_eq!(shop.event(2, 8, &message).unwrap_err(), "it has no tag 8");
}

#[test]
fn state_moves_up_and_down_with_its_open_calls() {
    let mut shop = Sandbox::old_shop();
    let mut newer = Sandbox::of::<new::Shop, _>();
    NODE.with_borrow_mut(|node| node.answers.extend([Ok(PID.into()), Ok(vec![1, 250])]));
    assert_eq!([shop.json(&format!(r#"{{"greet": {PID}}}"#)), shop.json(r#""wait""#)], ["null", "later"]);
    let sent = requests();
    assert_eq!(sent[0], format!(r#"{{"monitor":{PID}}} "#));
    assert!(sent[1].starts_with(&format!(r#"{{"call":{{"to":{PID},"tag":1,"timeout_ms":1000}}}} \x02"#)), "{sent:?}");

    newer.event(7, 0, &shop.event(6, 2, b"").unwrap()).unwrap();
    assert_eq!((newer.json(r#""open""#), requests()), ("2.5".to_owned(), vec![r#"{"reply":9} 7"#.to_owned()]));
    let mut again = Sandbox::of::<old::Shop, _>();
    let error = again.event(7, 0, &newer.event(6, 2, b"").unwrap()).unwrap_err();
    assert!(
        error.starts_with("the state of version 2 doesn't fit version 1 of the type: ") && error.contains("cents"),
        "{error}"
    );
    again.event(7, 0, &newer.event(6, 1, b"").unwrap()).unwrap();
    assert_eq!(again.json(r#"{"pay": [1, 1]}"#), "251");
}

#[test]
fn open_call_cannot_be_sent_to_another_actor() {
    let error = serde_json::to_string(&ReplyTo::<u8>::new(1, crate::reply::Form::Json)).unwrap_err();
    assert_eq!(error.to_string(), "a ReplyTo belongs to its actor, and can't be part of a message");
    assert_eq!(requests(), [r#"{"drop-reply":1} "#]);
}
