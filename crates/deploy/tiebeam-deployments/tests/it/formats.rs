//! The golden bytes of records and messages.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_deployments::{
    Assignment, Change, Claims, CommandReport, Deployment, LogLine, LogRequest, Question, Request, RunOutcome, Scaling,
    Write, keys,
};
use tiebeam_wire::NodeId;

const ASSIGNMENT: &str = concat!(
    r#"{"id":{"fence":17,"sequence":4},"node":5,"deployment":"web","instance":1,"version":2,"#,
    r#""resources":{"cpu_millis":500,"memory_bytes":1024},"is_exclusive":true,"cause":"update-without-room","#,
    r#""is_waiting":false}"#
);

/// Reads `json`, and checks that it is written in the same way.
fn golden<T: Serialize + DeserializeOwned + Debug>(json: &str) -> T {
    let value = serde_json::from_str(json).unwrap();
    assert_eq!(serde_json::to_string(&value).unwrap(), json);
    value
}

#[test]
fn an_assignment_has_its_golden_key_and_bytes() {
    let assignment: Assignment = golden(ASSIGNMENT);
    assert_eq!(tiebeam_deployments::AssignmentId::parse("17-4"), Some(assignment.id));
    let key = "tiebeam/deployments/assignments/5/web/1/17-4".to_owned();
    assert_eq!(Change::Assign(assignment.clone()).writes().unwrap(), [Write::Put(key.clone(), ASSIGNMENT.into())]);
    assert_eq!(Change::Unassign(assignment).writes().unwrap(), [Write::Delete(key)]);
}

#[test]
fn a_deployment_has_its_golden_keys_and_bytes() {
    let version = concat!(
        r#"{"number":2,"spec":{"name":"web","exclusive":false,"actor":{"offer":"cart"},"placement":{},"resources":{},"#,
        r#""health":{"interval":"2s"},"update":{"healthy_after":"2s","timeout":"30s","stop_timeout":"10s"}},"#,
        r#""by":"ann","at_ms":7}"#
    );
    let rest = concat!(
        r#""previous":1,"newest":3,"failed_update":{"version":3,"reason":"why"},"#,
        r#""failures":[{"node":5,"incarnation":2,"instance":0}],"is_deleted":false"#
    );
    for rollout in [r#""first""#.to_owned(), format!(r#"{{"from":{version}}}"#), r#""done""#.to_owned()] {
        golden::<Deployment>(&format!(
            r#"{{"name":"web","scaling":{{"fixed":3}},"target":{version},"rollout":{rollout},{rest}}}"#
        ));
    }
    let added = concat!(
        r#""data":{"0":{"node":5},"1":{"node":6,"is_released":true,"used_storage":0}},"image_digests":{"2":"sha256:ab"},"#,
        r#""chosen_port":20000,"restart_version":2,"stays_private":true"#
    );
    golden::<Deployment>(&format!(
        r#"{{"name":"web","scaling":{{"fixed":3}},"target":{version},"rollout":"done",{rest},{added}}}"#
    ));
    golden::<[Scaling; 2]>(r#"["each-node",{"by-load":{"scale":{"min":0,"max":8,"by":"cpu","target":50},"count":2}}]"#);
    let removal = Change::Remove { revision: 9, name: "web".to_owned() };
    let record = "tiebeam/deployments/records/web";
    let versions = "tiebeam/deployments/versions/web/";
    assert_eq!(removal.condition(), Some((record.to_owned(), 9)));
    let modules = "tiebeam/deployments/modules/web/";
    let states = "tiebeam/deployments/states/web/";
    let [a, b, c] = [versions, modules, states].map(|prefix| Write::DeletePrefix(prefix.to_owned()));
    assert_eq!(removal.writes().unwrap(), [Write::Delete(record.to_owned()), a, b, c]);
    assert_eq!([keys::module("web", "ab"), keys::state("web", 3)], [format!("{modules}ab/"), format!("{states}3/")]);
    let bytes = vec![0; 1024 * 1024 + 1];
    let parts = keys::parts("k/", b"head", &bytes).map(|(key, part)| format!("{key} {}", part.len()));
    assert_eq!(parts.collect::<Vec<_>>(), ["k/ 4", "k/00 1048576", "k/01 1"]);
    golden::<tiebeam_deployments::ModuleAssignment>(r#"{"start_checksum":7,"canary_percent":10}"#);
    golden::<tiebeam_deployments::InstanceState>(r#"{"not-upgraded":"why"}"#);
    assert_eq!(keys::version("web", 2), format!("{versions}0000000002"));
    assert_eq!(keys::remaining_data("web"), "tiebeam/deployments/data/web");
    golden::<tiebeam_deployments::DataLocation>(r#"{"node":6,"is_released":true,"target":7}"#);
    assert_eq!(keys::drained_node("tiebeam/deployments/drained/5"), Some(NodeId(5)));
    assert!(tiebeam_api::RESERVED_PREFIXES.contains(&keys::PREFIX));
}

#[test]
fn the_messages_have_their_golden_bytes() {
    let node = concat!(
        r#""node":5,"incarnation":2,"sent_at":{"nanos":9},"profile":{"name":"edge","zone":"a","labels":{"gpu":"yes"},"#,
        r#""started_at_ms":7,"capacity":{"cpu_millis":4,"memory_bytes":8},"#,
        r#""allowed":{"programs":["a"],"images":["b"],"offers":["c"]},"has_docker":true},"#,
        r#""usage":{"cpu_millis":1,"memory_bytes":2},"overload":null,"is_draining":false"#
    );
    let rest =
        r#""state":{"failed":"why"},"restarts":3,"load":{"mailbox":1,"busy_percent":2,"cpu_percent":3,"calls":4}"#;
    golden::<Request>(&format!(r#"{{"report":{{{node},"instances":[{{"assignment":{ASSIGNMENT},{rest}}}]}}}}"#));
    let node = node.replace(
        r#"},"has_docker":true"#,
        r#","files":true,"nodes":true,"users":["e"]},"has_docker":true,"tables":["tcp"],"can_prefetch":true"#,
    );
    let terms = r#"false,"terms":{"image_digest":"sha256:ab","is_proven":true,"has_state":true,"expects_data":true}}"#;
    let assignment = ASSIGNMENT.replace("false}", terms);
    let details = r#""details":{"preparing":"a","image_digest":"b","address":"c","unlimited_memory":"d"}"#;
    golden::<Request>(&format!(
        r#"{{"report":{{{node},"instances":[{{"assignment":{assignment},{rest},{details}}}]}}}}"#
    ));
    let waiting = ASSIGNMENT.replace("false}", r#"true,"terms":{"prefetches":true}}"#);
    let prefetch = format!(r#"{{"assignment":{waiting},{rest},"details":{{"is_fetched":true}}}}"#);
    golden::<Request>(&format!(r#"{{"report":{{{node},"instances":[],"prefetches":[{prefetch}]}}}}"#));
    golden::<tiebeam_deployments::InstanceDetails>(r#"{"outdated_secrets":["KEY"]}"#);
    let token = r#"{"assignment":{"fence":17,"sequence":4},"deployment":"web","instance":1,"sha256":"ab"}"#;
    golden::<Request>(&format!(r#"{{"report":{{{node},"tokens":[{token}],"instances":[]}}}}"#));
    golden::<Request>(r#"{"wake":"web"}"#);
    golden::<LogRequest>(r#"{"deployment":"web","created":9,"instance":1,"after":7,"limit":100}"#);
    golden::<LogLine>(r#"{"sequence":8,"at_ms":7,"instance":1,"version":2,"text":"hello"}"#);
}

/// Sent between nodes of consecutive versions: variants may be added, but never changed.
#[test]
fn questions_match_golden_bytes() {
    let questions = [Question::Deployments, Question::Details("a".to_owned()), Question::Hosts];
    assert_eq!(serde_json::to_string(&questions).unwrap(), r#"["deployments",{"details":"a"},"hosts"]"#);
}

#[test]
fn runs_of_commands_have_their_golden_bytes() {
    let spec = r#""spec":{"command":["a","b"],"timeout":"1h"}"#;
    let end = r#""end":{"outcome":{"failed":{"exit_status":3,"reason":"why"}},"node":"edge","version":2,"lines":9}"#;
    let run =
        format!(r#"{{"id":"pre-deploy.2",{spec},"by":"ann","at_ms":7,"pre_deploy_of":2,"is_cancelled":true,{end}}}"#);
    let record = Deployment::new(crate::model::spec("web", serde_json::json!({})), "ann", 7);
    let record = serde_json::to_string(&record).unwrap();
    golden::<Deployment>(
        &record.replace(
            r#""is_deleted":false"#,
            &format!(r#""is_deleted":false,"awaiting_pre_deploy":[2],"runs":[{run}]"#),
        ),
    );
    golden::<[RunOutcome; 2]>(r#"["succeeded","cancelled"]"#);

    let terms = format!(r#"false,"terms":{{"command":{{"run":"a",{spec},"incarnation":2}}}}}}"#);
    golden::<Assignment>(&ASSIGNMENT.replace("false}", &terms));
    golden::<CommandReport>(concat!(
        r#"{"assignment":{"fence":17,"sequence":4},"deployment":"web","run":"a","preparing":"b","image_digest":"c","#,
        r#""outcome":"succeeded","lines":9}"#
    ));

    golden::<LogRequest>(r#"{"deployment":"web","created":9,"instance":1,"after":7,"limit":9,"version":2,"run":"a"}"#);
    golden::<LogLine>(r#"{"sequence":8,"at_ms":7,"instance":0,"version":2,"text":"hello","run":"a"}"#);
    golden::<Claims>(r#"{"routes":[],"tcp_ports":[],"answer_timeout":"5m"}"#);
}
