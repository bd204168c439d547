use serde_json::{Value, json};
use tiebeam_schemas::{Compatibility, Format, Schema, Source};

use crate::{assert_reasons, framed};

fn parse(schema: &Value) -> Schema {
    Schema::parse(Format::Avro, &schema.to_string(), &[]).unwrap()
}

fn record(name: &str, fields: &Value) -> Value {
    json!({ "type": "record", "name": name, "fields": fields })
}

/// Returns the record `Order` with the one field `a`.
fn order(schema: &Value) -> Value {
    record("Order", &json!([{ "name": "a", "type": schema }]))
}

fn array(items: &str) -> Value {
    json!({ "type": "array", "items": items })
}

fn fixed(size: usize) -> Value {
    json!({ "type": "fixed", "name": "Id", "size": size })
}

fn colors(symbols: &[&str]) -> Value {
    json!({ "type": "enum", "name": "Color", "symbols": symbols })
}

fn decimal(precision: u32, scale: u32) -> Value {
    json!({ "type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale })
}

/// The registry finds known schemas by the canonical form, so it must never change.
#[test]
fn spellings_of_a_schema_have_one_golden_form() {
    let golden =
        r#"{"fields":[{"default":null,"name":"a","type":["null","shop.Order"]}],"name":"shop.Order","type":"record"}"#;
    let mut short = record("Order", &json!([{ "name": "a", "type": [{ "type": "null" }, "Order"], "default": null }]));
    short["namespace"] = "shop".into();
    for text in [golden.to_owned(), format!("\u{feff}{short:#}").replace('\n', "\r\n")] {
        assert_eq!(Schema::parse(Format::Avro, &text, &[]).unwrap().canonical(), golden);
    }
    short["doc"] = "An order.".into();
    assert_ne!(parse(&short).canonical(), golden);
    assert_eq!(parse(&fixed(1)).canonical(), r#"{"name":".Id","size":1,"type":"fixed"}"#);
}

#[test]
fn references_supply_their_nested_types_in_any_order() {
    let paint = record("Paint", &json!([{ "name": "color", "type": colors(&["RED"]) }]));
    let car = record("shop.Car", &json!([{ "name": "color", "type": "Color" }]));
    for references in [[&paint, &car, &paint], [&car, &car, &paint]] {
        let references = references.map(|schema| Source { name: "any".to_owned(), text: schema.to_string() });
        let schema = Schema::parse(Format::Avro, r#"["Paint", "shop.Car"]"#, &references).unwrap();
        assert_eq!(schema.to_json(&framed(b"\x02\0")).unwrap(), br#"{"shop.Car":{"color":"RED"}}"#);
    }
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    let nested = |depth: usize| (0..depth).fold(json!("int"), |items, _| json!({ "type": "array", "items": items }));
    for (schema, reason) in [
        (nested(65), "nested more than 64 deep"),
        (order(&json!("shop.Item")), "there is no type shop.Item; hint"),
        (json!({ "type": "record", "fields": [] }), "has no name"),
        (json!([fixed(1), order(&fixed(2))]), "Id has two different definitions"),
        (record(&"a".repeat(2_000), &json!([])), "more than 1000 bytes"),
        (record("a-b", &json!([])), "a-b"),
        (colors(&["RED", "RED"]), "RED"),
        (record("A", &json!([{ "name": "a\"", "type": "int" }])), "is not valid"),
        (record("A", &json!([{ "name": "a", "type": "int" }, { "name": "a", "type": "int" }])), "the field a twice"),
        (record("A", &json!([{ "name": "a" }])), r#""type" is missing"#),
        (json!({ "type": "enum", "name": "A", "symbols": ["B"], "default": "C" }), "not one of its symbols"),
        (json!({ "type": "fixed", "name": "A", "size": -1 }), r#""size" is missing or invalid"#),
        (json!(["bytes", decimal(4, 2)]), "has this type twice"),
        (json!(["int", ["long"]]), "contains a union"),
    ] {
        let refusal = Schema::parse(Format::Avro, &schema.to_string(), &[]).unwrap_err().to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
    parse(&record("Lenient", &json!([{ "name": "a", "type": "string", "default": null }])));
    parse(&json!({ "type": "error", "name": "Failure", "fields": [] }));
    parse(&nested(64));
}

#[test]
fn schema_that_java_takes_converts_with_its_real_names() {
    let text = r#"/* A licence. */ {"type": "record", "name": "Maß", "namespace": "2024.läden$", "doc": 7, "fields": [
        {"name": "größe", "type": "int", "doc": null, "order": "DESCENDING"}, // See "the manual.
        {"name": "色", "type": "Farbe", "doc": "https://example.com/* \\"},
        {"name": "b", "type": {"type": "enum", "name": "Farbe", "symbols": ["GRÜN"], "default": null, "doc": null}},
        {"name": "rate", "type": "float", "default": "1.5", "aliases": ["old-rate"]}]}"#;
    let schema = Schema::parse(Format::Avro, text, &[]).unwrap();

    let encoded = schema.encode(7, r#"{"größe":1,"色":"GRÜN","b":"GRÜN"}"#.as_bytes()).unwrap();
    assert_eq!(encoded, framed(b"\x02\0\0\0\0\xc0\x3f"));
    assert_eq!(schema.to_json(&encoded).unwrap(), r#"{"größe":1,"色":"GRÜN","b":"GRÜN","rate":1.5}"#.as_bytes());
    assert_eq!(schema.record_name(&encoded).unwrap(), "2024.läden$.Maß");
}

#[test]
fn only_foreign_names_early_uses_and_ignored_text_need_the_rules_of_java() {
    let field = |name: &str, kind: Value| json!({ "name": name, "type": kind });
    let color = json!({ "type": "enum", "name": "Color", "symbols": ["RED"] });
    for (schema, needs_java_rules) in [
        (record("a-b.A", &json!([field("next", json!(["null", "A"]))])), false),
        (record("A", &json!([field("a", color.clone()), field("b", json!("Color"))])), false),
        (record("A", &json!([field("a", json!("Color")), field("b", color)])), true),
        (record("A", &json!([field("größe", json!("int"))])), true),
        (record("2024.A", &json!([])), true),
        (json!({ "type": "fixed", "name": "A", "size": 1, "doc": null }), true),
    ] {
        assert_eq!(parse(&schema).needs_java_rules(), needs_java_rules, "{schema}");
    }
}

/// Java's serializers look a schema up in the form that Java writes, which has no such doc.
#[test]
fn doc_that_is_null_makes_no_other_schema() {
    let mut generated = record("Order", &json!([{ "name": "a", "type": "int", "doc": null }]));
    generated["doc"] = Value::Null;
    assert_eq!(parse(&generated).canonical(), parse(&order(&json!("int"))).canonical());
}

#[test]
fn each_type_converts_to_json_and_back() {
    let cents =
        json!({ "type": "fixed", "name": "Cents", "size": 3, "logicalType": "decimal", "precision": 6, "scale": 2 });
    for (schema, bytes, text) in [
        (json!("null"), &b""[..], "null"),
        (json!("boolean"), b"\x01", "true"),
        (json!("int"), b"\x81\x01", "-65"),
        (json!("long"), b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "-9223372036854775808"),
        (json!("float"), b"\xcd\xcc\xcc\x3d", "0.1"),
        (json!("double"), b"\0\0\0\0\0\0\xf0\xff", r#""-Infinity""#),
        (json!("string"), b"\x06\xc3\xa9\n", r#""é\n""#),
        (json!("bytes"), b"\x02\xff", r#""/w==""#),
        (json!({ "type": "long", "logicalType": "timestamp-millis" }), b"\x04", "2"),
        (fixed(1), b"\xff", r#""/w==""#),
        (colors(&["RED", "BLUE"]), b"\x02", r#""BLUE""#),
        (array("int"), b"\x04\x02\x04\0", "[1,2]"),
        (array("int"), b"\0", "[]"),
        (json!({ "type": "map", "values": "int" }), b"\x02\x02k\x02\0", r#"{"k":1}"#),
        (json!(["null", "Order"]), b"\x02\0", r#"{"a":null}"#),
        (json!(["float", "long"]), b"\x02\x02", "1"),
        (json!(["bytes", "string"]), b"\x02\x08pear", r#""pear""#),
        (decimal(4, 2), b"\x04\0\x96", "1.50"),
        (decimal(38, 2), b"\x12\x01\0\0\0\0\0\0\0\0", r#""184467440737095516.16""#),
        (json!(["string", "bytes"]), b"\x02\x02\xff", r#"{"bytes":"/w=="}"#),
        (json!([colors(&["RED"]), "string"]), b"\x02\x06RED", r#""RED""#),
        (cents, b"\xff\xff\xfb", "-0.05"),
    ] {
        let schema = parse(&order(&schema));
        let text = format!(r#"{{"a":{text}}}"#);
        assert_eq!(String::from_utf8(schema.to_json(&framed(bytes)).unwrap()).unwrap(), text);
        assert_eq!(schema.encode(7, text.as_bytes()), Ok(framed(bytes)), "{text}");
        for cut in 0..bytes.len() {
            assert!(schema.validate(&framed(&bytes[..cut])).is_err(), "{text} cut at {cut}");
        }
    }
    assert_eq!(parse(&json!("bytes")).encode(7, br#""/w==""#), Ok(framed(b"\xff")));
}

#[test]
fn damaged_and_endless_records_are_refused() {
    for (schema, bytes, reason) in [
        (array("int"), &b"\x01\x02\x02\x02\x04\0"[..], ""),
        (array("int"), b"\x01\x04\x02\0", "field Order.a has a damaged block"),
        (json!("int"), b"\x02\0\0", "2 bytes after the end"),
        (json!("int"), b"\x80\x80\x80\x80\x10", "field Order.a has no valid int"),
        (json!("boolean"), b"\x02", "no valid boolean"),
        (json!("string"), b"\x02\xff", "no valid string"),
        (json!("bytes"), b"\xfe\xff\xff\xff\xff\xff\x01", "no valid bytes"),
        (json!(["null", "int"]), b"\x04", "no valid union"),
        (colors(&["RED"]), b"\x01", "no valid Color"),
        (array("null"), b"\xfe\xff\xff\xff\xff\xff\x01\0", "32 values for each byte"),
        (json!("Order"), b"", "nested more than 100 deep"),
        (json!(["null", "Order"]), &[2; 1_000], "nested more than 100 deep"),
    ] {
        let found = parse(&order(&schema)).validate(&framed(bytes)).err().map(|error| error.to_string());
        assert_reasons(found.as_slice(), reason, &schema.to_string());
    }
    let wide = record("Wide", &json!([{ "name": "a".repeat(10_000), "type": "null" }]));
    let shown = parse(&json!({ "type": "array", "items": wide })).to_json(&framed(b"\x80\x20\0"));
    assert_eq!(shown.unwrap_err().to_string(), "its JSON has more than 16777216 bytes");
}

#[test]
fn no_change_of_one_byte_makes_the_check_and_the_view_disagree() {
    let entries =
        json!({ "type": "map", "values": ["string", "float", "Order", array("long"), decimal(4, 2), fixed(2)] });
    let schema = parse(&order(&entries));
    let valid = schema.encode(7, br#"{"a":{"b":"x","c":1e9,"d":{"a":{}},"e":[1,300],"f":1.5}}"#).unwrap();
    for index in 5..valid.len() {
        for byte in 0..=u8::MAX {
            let mut changed = valid.clone();
            changed[index] = byte;
            let shown = schema.to_json(&changed).map(|json| drop(serde_json::from_slice::<Value>(&json).unwrap()));
            assert_eq!(shown, schema.validate(&changed), "{changed:?}");
        }
    }
}

#[test]
fn json_may_leave_out_defaults_and_name_branches() {
    let fields = json!([{ "name": "a", "type": "bytes", "default": "\u{ff}" }, { "name": "b", "type": ["int", "long", "null"] }]);
    let schema = parse(&record("Order", &fields));
    assert_eq!(schema.encode(7, b"{}"), Ok(framed(b"\x02\xff\x04")));
    assert_eq!(schema.encode(7, br#"{"b": {"long": 1.0}}"#), Ok(framed(b"\x02\xff\x02\x02")));
}

#[test]
fn whole_double_in_a_union_stays_a_double() {
    let schema = parse(&json!(["int", "double"]));
    for record in [framed(b"\0\x02"), framed(b"\x02\0\0\0\0\0\0\xf0\x3f")] {
        let shown = schema.to_json(&record).unwrap();
        assert_eq!(schema.encode(7, &shown), Ok(record));
    }
}

#[test]
fn schema_string_takes_text_with_or_without_quotes() {
    for text in ["17", r#""17""#] {
        assert_eq!(parse(&json!("string")).encode(7, text.as_bytes()), Ok(framed(b"\x0417")));
    }
    assert_eq!(parse(&json!("string")).encode(7, b"k "), Ok(framed(b"\x04k ")));
}

#[test]
fn namespace_may_have_hyphens() {
    let schema = parse(&record("web-shop.Order", &json!([{ "name": "a", "type": array("Order") }])));
    assert_eq!(
        schema.encode(7, b"{}").unwrap_err().to_string(),
        "field web-shop.Order.a is missing, and has no default"
    );
}

#[test]
fn event_in_a_union_never_becomes_another_with_the_same_fields() {
    let event = |name: &str, field: &str| record(name, &json!([{ "name": field, "type": "int" }]));
    let schema = parse(&json!([event("Created", "id"), event("Paid", "sum"), event("Deleted", "id")]));
    let deleted = framed(b"\x04\x02");
    let shown = schema.to_json(&deleted).unwrap();
    assert_eq!(shown, br#"{"Deleted":{"id":1}}"#);
    assert_eq!(schema.encode(7, &shown), Ok(deleted));
    assert_eq!(schema.encode(7, br#"{"sum":1}"#), Ok(framed(b"\x02\x02")));
    assert!(schema.encode(7, br#"{"id":1}"#).unwrap_err().to_string().contains("fits several types"));
}

#[test]
fn json_is_refused_instead_of_losing_a_part() {
    let endless = record("Next", &json!([{ "name": "next", "type": "Next", "default": {} }]));
    let twin = record("Twin", &json!([{ "name": "a", "type": ["Order", "Twin"] }]));
    let deep = [r#"{"a":"#.repeat(60), "1".to_owned(), "}".repeat(60)].concat();
    for (schema, text, reason) in [
        (json!("int"), "{}", "field Order.a is missing"),
        (json!("int"), r#"{"a":1,"b":2}"#, "record Order has no field b"),
        (json!("int"), r#"{"a":1.5}"#, "no valid int"),
        (json!("int"), r#"{"a":2147483648}"#, "no valid int"),
        (json!("float"), r#"{"a":1e60}"#, "no valid float"),
        (json!(["null", "int"]), r#"{"a":"secret"}"#, "field Order.a has no valid int"),
        (fixed(2), r#"{"a":"/w=="}"#, "must have 2 bytes"),
        (decimal(4, 2), r#"{"a":1.005}"#, "decimal(4, 2)"),
        (decimal(4, 2), r#"{"a":100}"#, "decimal(4, 2)"),
        (decimal(4, 2), r#"{"a":"1e999999999999"}"#, "decimal(4, 2)"),
        (decimal(38, 2), r#"{"a":184467440737095516.16}"#, "as a string"),
        (endless, r#"{"a":{}}"#, "nested more than 100 deep"),
        (json!(["Order", twin]), deep.as_str(), "values for each byte"),
    ] {
        let refusal = parse(&order(&schema)).encode(7, text.as_bytes()).unwrap_err().to_string();
        assert!(refusal.contains(reason) && !refusal.contains("secret"), "{text}: {refusal}");
    }
}

#[test]
fn changes_that_break_readers_name_the_field() {
    let with = |mut schema: Value, key: &str, value: Value| {
        schema[key] = value;
        schema
    };
    let line = |field: Value| record("Line", &json!([field]));
    let empty = |name: &str| record(name, &json!([]));
    let count = || json!({ "name": "count", "type": "int" });
    for (old, new, reason) in [
        (json!("int"), json!("double"), ""),
        (json!("bytes"), json!("string"), ""),
        (json!("int"), json!(["null", "long"]), ""),
        (json!(["int", "long"]), json!("long"), ""),
        (json!(["null", "Order"]), json!(["Order", "null", "int"]), ""),
        (decimal(4, 2), decimal(9, 3), ""),
        (empty("a.Line"), empty("b.Line"), ""),
        (empty("a.Line"), with(empty("a.Row"), "aliases", json!(["Line"])), ""),
        (line(count()), empty("Line"), ""),
        (empty("Line"), line(with(count(), "default", json!(1))), ""),
        (line(count()), line(json!({ "name": "n", "type": "int", "aliases": ["count"] })), ""),
        (colors(&["RED", "BLUE"]), with(colors(&["RED"]), "default", json!("RED")), ""),
        (colors(&["RED", "BLUE"]), colors(&["RED"]), "enum Color lacks BLUE"),
        (array("long"), array("int"), "field Order.a is written as long and read as int"),
        (json!(["null", "int"]), json!("int"), "written as null and read as int"),
        (json!("string"), json!(["null", "int"]), "written as string, which the reader's union lacks"),
        (empty("Line"), json!(["null", line(count())]), "field Line.count isn't written, and has no default"),
        (empty("Line"), empty("Row"), "written as Line and read as Row"),
        (fixed(1), fixed(2), "written with 1 bytes and read with 2"),
        (fixed(1), empty("Id"), "another kind of type"),
    ] {
        let reasons = parse(&order(&new)).conflicts_with(&parse(&order(&old)), Compatibility::Backward);
        assert_reasons(&reasons, reason, &new.to_string());
    }
}
