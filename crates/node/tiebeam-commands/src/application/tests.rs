use std::fs;

use anyhow::Result;
use serde_json::{Value, json};
use tiebeam_api::declared::{PlannedChange, ResourceId};

use super::difference::{self, Difference};
use super::export::encode;
use super::files::Application;
use super::lines::Lines;
use super::variables::VariableArgs;

fn read(files: &[(&str, &[u8])], variables: &[(&str, &str)]) -> Result<Application> {
    let directory = tempfile::tempdir()?;
    for (name, content) in files {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap())?;
        fs::write(path, content)?;
    }
    let var = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    Application::read(&[directory.path().to_owned()], &VariableArgs { var, var_file: Vec::new() })
}

fn specs(application: &Application) -> Value {
    application.resources.iter().map(|(id, resource)| (id.to_string(), resource.spec.clone())).collect()
}

#[test]
fn files_as_people_save_them_declare_the_same() {
    let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |text: &str| windows(text).encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let main = "\n\n[definitions.a]\n\nfile = 'a.yaml'\n";
    let source = "StartAt: A\nStates: {}\n";
    for (main, file) in [(utf16(main), utf16(source)), (windows(main).into_bytes(), windows(source).into_bytes())] {
        let files: [(&str, &[u8]); 5] = [
            ("a/tiebeam.toml", &main),
            ("a/a.yaml", &file),
            ("empty.tiebeam.toml", b"\n"),
            ("Cargo.toml", b"[package]\nname = 'a'"),
            ("target/tiebeam.toml", b"?"),
        ];
        assert_eq!(specs(&read(&files, &[]).unwrap()), json!({ "definitions/a": { "source": source } }));
    }
}

#[test]
fn variables_keep_their_types_and_leave_other_placeholders() {
    let file =
        b"variables = { n = 1, tag = 'a' }\n[k.'${var.env}-a']\nv = ['${var.n}', '${var.tag}', '${var.n} ${PORT}']";
    let application = read(&[("tiebeam.toml", file)], &[("env", "test"), ("n", "3"), ("tag", "7")]).unwrap();
    assert_eq!(specs(&application), json!({ "k/test-a": { "v": [3, "7", "3 ${PORT}"] } }));
    let error = read(&[("tiebeam.toml", file)], &[("env", "a"), ("tga", "7")]).err().unwrap();
    assert!(error.to_string().ends_with("no file declares or uses the variable tga"), "{error}");
}

#[test]
fn a_number_becomes_a_text_in_a_command() {
    let file = b"[k.a]\ncount = '${var.n}'\nprogram.command = ['${var.n}']";
    let application = read(&[("tiebeam.toml", file)], &[("n", "3")]).unwrap();
    assert_eq!(specs(&application), json!({ "k/a": { "count": 3, "program": { "command": ["3"] } } }));
}

#[test]
fn each_mistake_is_reported_with_its_line() {
    let files: [(&str, &[u8]); 4] = [
        ("a.tiebeam.toml", b"[k.a]\n[k.b]\nv = '${var.x}'"),
        ("b.tiebeam.toml", b"\n[k.a]"),
        ("c.tiebeam.json", b"{\"k\": {},\n\"k\": {}}"),
        ("d.tiebeam.toml", b"\n\n[k"),
    ];
    let error = read(&files, &[]).err().unwrap().to_string();
    for part in [
        "a.tiebeam.toml:3: k/b: v: variable x has no value",
        "b.tiebeam.toml:2: k/a: ",
        "c.tiebeam.json:2: this key is given twice",
        "d.tiebeam.toml: line 3",
    ] {
        assert!(error.contains(part), "{part} is missing in {error}");
    }
}

#[test]
fn errors_of_the_node_point_into_included_files() {
    let main = b"[routes.a]\nfile = 'a.toml'\n[definitions.a]\nfile = 'a.toml'";
    let application = read(&[("tiebeam.toml", main), ("a.toml", b"\n[to]\ntopic = 'b'")], &[]).unwrap();
    for (kind, message, end) in [
        ("routes", "to.topic: wrong", "a.toml:3: routes/a: to.topic: wrong"),
        ("routes", "wrong", "tiebeam.toml:1: routes/a: wrong"),
        ("definitions", "source: 7:2: wrong", "a.toml:7:2: definitions/a: wrong"),
    ] {
        let located = application.locate(&ResourceId::new(kind, "a"), message);
        assert!(located.ends_with(end), "{located}");
    }
}

#[test]
fn files_of_single_resources_are_recognised_by_their_keys() {
    let files: [(&str, &[u8]); 6] = [
        ("a.tiebeam.toml", b"name = 'a'\nfrom.topic = 'x'\nto.workflow = 'y'"),
        ("b.tiebeam.toml", b"name = 'b'\nfrom.topic = 'x'\nto.rabbitmq.url = 'amqp://h'"),
        ("c.tiebeam.json", br#"{"name": "c", "program": {"command": ["x"]}}"#),
        ("d.tiebeam.toml", b"name = 'd'\nworkflow = 'y'\nevery = '1h'"),
        ("e.tiebeam.toml", b"name = 'e'\ntask = 'chat'"),
        ("tiebeam.toml", b"[topics.name]"),
    ];
    let application = read(&files, &[]).unwrap();
    let ids: Vec<String> = application.resources.keys().map(ResourceId::to_string).collect();
    assert_eq!(ids, ["bridges/b", "deployments/c", "models/e", "routes/a", "schedules/d", "topics/name"]);
    let located = application.locate(&ResourceId::new("routes", "a"), "to.workflow: wrong");
    assert!(located.ends_with("a.tiebeam.toml:3: routes/a: to.workflow: wrong"), "{located}");

    let error = read(&[("tiebeam.toml", b"\nname = 'shop'\n[topics.a]")], &[]).err().unwrap().to_string();
    assert!(error.contains("tiebeam.toml:2: the file has a name, but not the keys of a deployment"), "{error}");
}

#[test]
fn keys_of_json_have_lines() {
    let lines = Lines::of("{\"a\": [{\"b\": \"\\\":[\"},\n{\"b\": 1}],\n\"c\": 2}");
    assert_eq!(["a[0].b", "a[1].b", "c.d", "e"].map(|path| lines.nearest(path)), [Some(1), Some(2), Some(3), None]);
    assert_eq!(lines.repeated, None);
}

#[test]
fn exported_values_are_read_back_exactly() {
    for value in [json!("${var.a} $${var.b}\r\n"), json!([null]), json!({ "a": null }), json!(u64::MAX), json!({})] {
        let (extension, text) = encode(&json!({ "k": { "a.b": { "v": value } } }));
        let application = read(&[(&format!("tiebeam.{extension}"), text.as_bytes())], &[]).unwrap();
        assert_eq!(specs(&application), json!({ "k/a.b": { "v": value } }));
    }
}

#[test]
fn differences_show_changed_lines_and_hide_credentials() {
    let mut change = PlannedChange::default();
    change.before = Some(json!({ "count": 1, "env": { "A": "x" }, "source": "a\nb\n" }));
    change.after = Some(json!({ "count": 1, "env": { "A": "y" }, "source": "a\nc\n", "url": "https://h/token" }));
    let mut differences = difference::of(&change);
    differences.iter_mut().for_each(Difference::mask);
    let lines: Vec<String> = differences.iter().flat_map(Difference::lines).collect();
    let expected =
        [r#"- env.A: "***""#, r#"+ env.A: "***""#, "- source: b", "+ source: c", r#"+ url: "https://h/***""#];
    assert_eq!(lines, expected);
}
