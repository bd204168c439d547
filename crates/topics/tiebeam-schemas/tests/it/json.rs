use serde_json::{Value, json};
use tiebeam_schemas::{Compatibility, Format, Schema, Source};

use crate::{assert_reasons, framed};

fn parse(schema: &Value) -> Schema {
    Schema::parse(Format::Json, &schema.to_string(), &[]).unwrap()
}

fn closed(properties: &Value) -> Value {
    json!({ "type": "object", "properties": properties, "additionalProperties": false })
}

#[test]
fn records_are_checked_without_quoting_their_values() {
    let schema = parse(&closed(&json!({ "total": { "type": "number" } })));
    assert_eq!(schema.validate(&framed(br#"{"total": 1}"#)), Ok(()));
    let refusal = schema.validate(&framed(br#"{"total": "secret"}"#)).unwrap_err().to_string();
    assert_eq!(refusal, r#"#/total: value is not of type "number""#);
    assert!(schema.validate(&framed(b"{")).unwrap_err().to_string().starts_with("it isn't JSON"));
    assert_eq!(schema.to_json(&framed(b"{\r\n\"total\": 1.50}")).unwrap(), br#"{"total": 1.50}"#);
}

/// The registry finds known schemas by the canonical form, so it must never change.
#[test]
fn canonical_form_is_golden() {
    let schema = Schema::parse(Format::Json, "{ \"type\": \"string\",\n \"maxLength\": 3 }", &[]).unwrap();
    assert_eq!(schema.canonical(), r#"{"maxLength":3,"type":"string"}"#);
}

#[test]
fn refs_reach_only_references() {
    for name in ["item.json", "https://shop.example/item.json"] {
        let text = json!({ "items": { "$ref": name } }).to_string();
        let with = |kind: &str| {
            let item = Source { name: name.to_owned(), text: json!({ "type": kind }).to_string() };
            Schema::parse(Format::Json, &text, &[item]).unwrap()
        };
        assert!(with("string").validate(&framed(b"[1]")).is_err() && with("number").validate(&framed(b"[1]")).is_ok());
        assert_reasons(
            &with("string").conflicts_with(&with("number"), Compatibility::Backward),
            "#/* is written",
            name,
        );
        let refusal = Schema::parse(Format::Json, &text, &[]).unwrap_err().to_string();
        assert!(refusal.contains("item.json"), "{refusal}");
    }
    assert!(Schema::parse(Format::Json, r#"{"type": "strin"}"#, &[]).unwrap_err().to_string().starts_with("/type"));
    assert_eq!(parse(&json!({ "$ref": "#" })).validate(&framed(b"1")), Ok(()));
}

#[test]
fn changes_that_break_readers_name_the_property() {
    let text = json!({ "type": "string" });
    let number = json!({ "type": "number" });
    let list = |item: &Value| {
        let node = json!({ "properties": { "item": item, "next": { "$ref": "#/definitions/node" } } });
        json!({ "$ref": "#/definitions/node", "definitions": { "node": node } })
    };
    let latest = |schema: &Value| {
        let mut schema = schema.clone();
        schema["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
        schema
    };
    let sealed = |properties: &Value| latest(&json!({ "properties": properties, "unevaluatedProperties": false }));
    let not = |of: &Value| json!({ "not": { "$ref": "#/definitions/a" }, "definitions": { "a": of } });
    for (old, new, reason) in [
        (closed(&json!({ "a": text })), closed(&json!({ "a": text, "b": number })), ""),
        (json!({ "properties": { "a": text } }), json!({ "title": "open" }), ""),
        (json!({ "type": "integer", "maximum": 5 }), json!({ "type": ["number", "null"], "maximum": 6 }), ""),
        (text.clone(), json!({ "oneOf": [text, number] }), ""),
        (json!({ "anyOf": [text, number] }), json!({ "type": ["string", "number"] }), ""),
        (json!({ "allOf": [text, { "minLength": 1 }] }), json!({ "allOf": [text] }), ""),
        (list(&json!({ "type": "integer" })), list(&number), ""),
        (list(&text), list(&number), r#"#/item is written as "string" and read as "number""#),
        (closed(&json!({ "a": text })), closed(&json!({})), "#/a may be written, but the reader forbids it"),
        (json!({}), json!({ "properties": { "b": text } }), "#/b may be written with any value"),
        (json!({}), json!({ "additionalProperties": false }), "any other property"),
        (json!({}), json!({ "required": ["a"] }), "needs the property a"),
        (json!({ "enum": [1, 2] }), json!({ "enum": [1] }), "may be 2"),
        (json!({ "minLength": 1 }), json!({ "minLength": 2 }), "stricter minLength"),
        (json!({ "pattern": "a" }), json!({ "pattern": "b" }), "another pattern"),
        (json!({ "oneOf": [text, number] }), json!({ "oneOf": [text] }), "none of the reader's alternatives"),
        (not(&text), not(&number), "another not"),
        (
            latest(&json!({ "prefixItems": [number], "items": text })),
            latest(&json!({ "items": text })),
            "is written as",
        ),
        (sealed(&json!({ "a": text, "b": text })), sealed(&json!({ "a": text })), "unevaluated"),
        (json!({ "$ref": "#/definitions/a", "type": "string", "definitions": { "a": {} } }), text.clone(), "any type"),
    ] {
        assert_reasons(&parse(&new).conflicts_with(&parse(&old), Compatibility::Backward), reason, &new.to_string());
        assert_reasons(&parse(&new).conflicts_with(&parse(&new), Compatibility::Full), "", &new.to_string());
    }
}

#[test]
fn comparison_of_references_that_multiply_ends() {
    let level = |n: usize| {
        let next = json!({ "$ref": format!("#/definitions/{}", n + 1) });
        (n.to_string(), if n == 40 { json!({}) } else { json!({ "properties": { "a": next, "b": next } }) })
    };
    let schema = parse(&json!({ "$ref": "#/definitions/0", "definitions": (0..=40).map(level).collect::<Value>() }));
    assert_reasons(&schema.conflicts_with(&schema, Compatibility::Backward), "too complex", "doubling");
}

#[test]
fn neither_long_chains_nor_deep_unions_exhaust_a_node() {
    let chain = |links: usize| {
        let link = |n: usize| (n.to_string(), json!({ "allOf": [{ "$ref": format!("#/definitions/{}", n + 1) }] }));
        let last = (links.to_string(), json!({ "items": { "$ref": "#" } }));
        json!({ "$ref": "#/definitions/0", "definitions": (0..links).map(link).chain([last]).collect::<Value>() })
    };
    let deepest = ["[".repeat(127), "]".repeat(127)].concat();
    assert_eq!(parse(&chain(15)).validate(&framed(deepest.as_bytes())), Ok(()));
    for links in [16, 9_000] {
        let refusal = Schema::parse(Format::Json, &chain(links).to_string(), &[]).unwrap_err().to_string();
        assert!(refusal.contains("follow each other"), "{refusal}");
    }
    let node = |kind| json!({ "properties": { "c": { "$ref": "#" }, "k": { "const": kind } } });
    let wrong = [r#"{"c":"#.repeat(40), r#"{"k":"z"}"#.to_owned(), r#","k":"a"}"#.repeat(40)].concat();
    assert!(parse(&json!({ "oneOf": [node("a"), node("b")] })).validate(&framed(wrong.as_bytes())).is_err());
    assert_eq!(parse(&json!({ "format": "email" })).validate(&framed(br#""""#)), Ok(()));
}

#[test]
fn json_is_encoded_as_it_is_if_it_matches() {
    let schema = parse(&json!({ "required": ["b"] }));
    assert_eq!(schema.encode(7, "\u{feff}{\"b\": 1.50}\r\n".as_bytes()), Ok(framed(br#"{"b": 1.50}"#)));
    assert!(schema.encode(7, b"{}").is_err());
}

#[test]
fn keywords_may_be_relaxed_but_not_tightened() {
    let text = json!({ "type": "string" });
    let integer = json!({ "type": "integer" });
    let number = json!({ "type": "number" });
    let tuple = |items: Value| json!({ "items": items, "additionalItems": false });
    let patterns = |schema: &Value| json!({ "patternProperties": { "^n": schema }, "additionalProperties": false });
    let mut declared = patterns(&number);
    declared["properties"] = json!({ "n1": integer });
    for (strict, relaxed, reason) in [
        (json!({ "multipleOf": 0.3 }), json!({ "multipleOf": 0.1 }), "stricter multipleOf"),
        (json!({ "uniqueItems": true }), json!({ "uniqueItems": false }), "uniqueItems"),
        (json!({ "not": number }), json!({ "not": integer }), "another not"),
        (json!({ "dependencies": { "a": ["b", "c"] } }), json!({ "dependencies": { "a": ["b"] } }), "#/a has stricter"),
        (json!({ "dependencies": { "a": { "minProperties": 2 } } }), json!({ "dependencies": { "a": {} } }), "#/a has"),
        (tuple(json!([integer])), tuple(json!([number, text])), "#/1 may be written"),
        (json!({ "items": [text, text] }), json!({ "items": [text] }), "#/1 is written as any type"),
        (tuple(json!([text, text])), json!({ "items": [text], "additionalItems": text }), "#/* may be written"),
        (patterns(&integer), patterns(&number), "#/(^n) is written"),
        (closed(&json!({ "n1": integer })), patterns(&number), "#/(^n) may be written"),
        (declared, patterns(&number), "#/n1 is written"),
    ] {
        let reasons = |level| parse(&relaxed).conflicts_with(&parse(&strict), level);
        assert_reasons(&reasons(Compatibility::Backward), "", &relaxed.to_string());
        assert_reasons(&reasons(Compatibility::Forward), reason, &relaxed.to_string());
    }
}

#[test]
fn formats_and_required_properties_with_defaults_may_be_added() {
    let mut new = closed(&json!({ "a": { "format": "email" }, "b": { "default": 1 } }));
    new["required"] = json!(["b"]);
    assert_reasons(&parse(&new).conflicts_with(&parse(&closed(&json!({ "a": {} }))), Compatibility::Backward), "", "b");
}
