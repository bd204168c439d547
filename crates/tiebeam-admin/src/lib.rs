//! Serves the admin API over HTTP, and beside it the [`Routes`] of other crates, such as the dashboard.
//!
//! Anyone who reaches the address may use the first seven paths. All others are for programs on the node's machine, for
//! administrators with a certificate, who connect through the cluster's own port ([`Remote`]), and for users who sign
//! in with a token ([`AccessRules`]). Pages of other sites may use none of these, and only link to the dashboard's
//! pages.
//!
//! | path | description |
//! |---|---|
//! | `/` | the dashboard's first page; all pages work without scripts, and update themselves with them |
//! | `/events` | server-sent events: the parts of the first page, at most twice a second and only those that changed |
//! | `/api/health` | readiness: [`tiebeam_api::Health`] as JSON, with status 200 if the node accepts requests, else 503 |
//! | `/api/live` | liveness: the same, with status 503 only if a restart is necessary |
//! | `/api/cluster` | [`tiebeam_api::ClusterView`] as JSON |
//! | `/api/apps/NAME` | the report of an application on this node, as JSON; 404 if it doesn't run here |
//! | `/metrics` | Prometheus text format |
//! | `/topics`, `/workflows` and so on | the other pages of the dashboard; some take POST, with the fields of a form |
//! | `/events/PAGE` | server-sent events: the parts of another page that changed |
//! | `/api/openapi.json` | description of these paths in OpenAPI |
//! | `/api/analytics/summary`, `trends`, `export?format=csv` | statistics of all workflows, 60 requests a minute for each address |
//! | `/api/audit` | the newest changes that were made through this node, and who made them |
//! | `/api/chaos` | chaos mode: GET its state, PUT with `?level=gentle&ms=N` starts it, DELETE ends it |
//! | `/sign-in`, `/sign-out` | POST: sets or removes the cookie of a browser that signs in with a token |
//! | `/api/kv/KEY` | GET, PUT or DELETE a key; the body of PUT is the value; `?revision=N` requires that the key was last changed then, 0 that it doesn't exist |
//! | `/api/kv?prefix=P&after=KEY&limit=N` | keys in order, at most 1,000 at a time |
//! | `/api/watch?prefix=P&after=N` | server-sent events: all changes after a revision, or from now on |
//! | `/api/copy?prefix=P` | all keys as they were at one revision, without those attached to a lease |
//! | `/api/txn` | POST a transaction: `{"compare": [{"key", "revision"}], "then": [{"put", "value"}], "else": [{"delete"}]}` |
//! | `/api/leases?ms=N`, `/api/leases/ID` | POST grants a lease, PUT renews it, DELETE ends it |
//! | `/api/config/PATH?node=N` | settings: GET all versions, PUT a value, DELETE it, POST with `?version=N` restores a version |
//! | `/api/schemas/PATH` | PUT or DELETE the schema of settings |
//! | `/api/services`, `/api/services/NAME` | all services, and the instances of one |
//! | `/api/services/NAME/ID?ms=N` | PUT registers an external instance for N milliseconds: `{"address", "version", "zone", "weight", "metadata", "check"}`; POST renews it, DELETE removes it |
//! | `/api/topics` | the topics |
//! | `/api/topics/NAME` | a topic with its partitions; PUT creates it, `{"partitions": 3, "replicas": 3}`, and succeeds if it already exists that way; PATCH sets its retention, `{"max_bytes", "max_age_ms"}` of each partition; DELETE removes it with its records |
//! | `/api/topics/NAME/records?from=F&partition=N&limit=N&wait_ms=N` | up to 10,000 records and about 1 MiB, from `beginning`, `end`, an offset, or `next` of the page before; waits up to 30,000 ms if there are none |
//! | `/api/topics/NAME/records` | POST: `{"records": [{"key", "value", "headers": [{"name", "value"}], "partition"}]}`; answers where they are, once they are on the disks of a majority |
//! | `/api/groups`, `/api/topics/NAME/groups` | the consumer groups of all topics, or of one: members, offsets, lag |
//! | `/api/topics/NAME/groups/GROUP` | a group; PUT moves a group without members, `{"to": "beginning"}`; DELETE forgets it |
//! | `/api/definitions` | the deployed definitions of workflows |
//! | `/api/definitions/NAME?version=N` | a definition; PUT deploys the body, Amazon States Language in JSON or YAML, as its next version; DELETE removes it |
//! | `/api/workflows?definition=NAME&status=S&limit=N` | instances of workflows, newest first; `before_ms=N&before=ID` has the next page |
//! | `/api/workflows/ID` | an instance; PUT with `?definition=NAME&version=N` starts it with the body as its input, with `?code=NAME` one in code |
//! | `/api/workflows/ID/history?after=N&limit=N` | what happened to an instance, with times |
//! | `/api/workflows/ID/signals/NAME` | POST: sends a signal to an instance, with the body as its payload |
//! | `/api/workflows/ID/cancel?reason=R` | POST: ends an instance; code is compensated first |
//! | `/api/workflows/ID/retry` | POST: continues a stuck instance, or a failed one from before the failure |
//! | `/api/workflows/ID/resolve?note=N` | POST: marks a stuck or failed instance as resolved |
//! | `/api/dead-letters?definition=NAME&limit=N` | unresolved stuck and failed instances; pages as `/api/workflows` |
//! | `/step-functions` | POST: the JSON API of AWS Step Functions, for its command line and SDKs with this as their endpoint |
//! | `/api/actors?of=NODE&after=PID` | the actors of a node in the order of their start, up to 1,000 at a time; with `top=N&ms=N&by=queue` the busiest ones |
//! | `/api/actors/PID`, `/api/actors/PID/state` | an actor of any node, and its state as text |
//! | `/api/actors/PID/trace?events=N` | server-sent events: the messages and signals of an actor |
//! | `/api/actors/PID/suspend`, `resume`, `kill` | POST: suspends, resumes or ends an actor |
//! | `/api/cores/ID?of=OLD` | PUT: makes a node a voter, with `of` in place of another one; DELETE: removes a node for good |
//! | `/api/hand-over` | POST: transfers the leadership of this node's groups to other nodes |
//!
//! This crate knows the cluster only through [`Source`], which the node implements.

mod access;
mod actors;
pub mod analytics;
pub mod chaos;
mod connections;
mod cores;
pub mod event_stream;
mod explain;
mod keys;
mod metrics;
mod openapi;
pub mod problem;
mod rate_limit;
mod remote;
mod routes;
mod server;
mod server_state;
mod services;
mod settings;
mod source;
mod spans;
mod topics;
mod upgrade;
mod workflows;

pub use access::{
    AccessControl, AccessRole, AccessRuleError, AccessRules, Account, COOKIE, Caller, Change, token_entry,
};
pub use connections::CONNECTIONS_MAX;
pub use openapi::description as openapi_description;
pub use rate_limit::address as client_address;
pub use remote::{AdminClient, AnswerBody, Proxy, ProxyError, Remote};
pub use routes::{Access, Routes};
pub use server::{Bound, ServeError, Server};
pub use server_state::ServerState;
pub use source::{KeyAccess, Source};
