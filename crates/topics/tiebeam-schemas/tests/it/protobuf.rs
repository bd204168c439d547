use tiebeam_schemas::{Compatibility, Format, Schema, Source, schema_id};

use crate::{assert_reasons, framed};

fn parse(text: &str) -> Schema {
    Schema::parse(Format::Protobuf, text, &[]).unwrap()
}

fn order(fields: &str) -> Schema {
    parse(&format!("syntax = \"proto3\"; package shop; message Order {{ {fields} }}"))
}

fn refusal(text: &str) -> String {
    Schema::parse(Format::Protobuf, text, &[]).unwrap_err().to_string()
}

/// The registry finds known schemas by the canonical form, so it must never change.
#[test]
fn text_and_descriptor_of_protoc_have_one_golden_form() {
    let golden = "CgdkZWZhdWx0EgRzaG9wIhcKBU9yZGVyEg4KAmlkGAEgASgJUgJpZGIGcHJvdG8z";
    assert_eq!(order("// The key.\r\n string id = 1;").canonical(), golden);
    let descriptor = parse("CgtvcmRlci5wcm90bxIEc2hvcCITCgVPcmRlchIKCgJpZBgBIAEoCWIGcHJvdG8z");
    assert_eq!(descriptor.canonical(), golden);
    assert_eq!(
        descriptor.outline().unwrap(),
        "syntax = \"proto3\";\npackage shop;\nmessage Order {\n  string id = 1;\n}"
    );
}

#[test]
fn outline_parses_to_a_schema_with_the_same_fields() {
    let fields = "optional int32 a = 1; map<string, Order> b = 2; oneof c { bytes d = 3; E e = 4; } enum E { X = 0; }";
    let outline = order(fields).outline().unwrap();
    assert!(outline.contains("optional int32 a = 1;\n  map<string, shop.Order> b = 2;\n  oneof c {"), "{outline}");
    assert_reasons(&parse(&outline).conflicts_with(&order(fields), Compatibility::Full), "", &outline);
}

#[test]
fn imports_come_from_references_and_built_in_files() {
    let google = "calendar_period color date datetime dayofweek expr fraction latlng money month postal_address \
                  quaternion timeofday decimal interval phone_number";
    let others = ["confluent/meta", "confluent/types/decimal", "confluent/type/variant", "google/protobuf/any", "item"];
    let names = google.split(' ').map(|name| format!("google/type/{name}")).chain(others.map(String::from));
    let imports: String = names.map(|name| format!("import \"{name}.proto\";")).collect();
    let fields = "Item item = 1 [(confluent.field_meta) = { tags: \"PII\" }]; confluent.type.Decimal price = 2;";
    let text = format!("syntax = \"proto3\"; {imports} message Order {{ {fields} }}");
    let with_item = |text: &str, kind: &str| {
        let item = format!("syntax = \"proto3\"; message Item {{ {kind} sku = 1; }}");
        Schema::parse(Format::Protobuf, text, &[Source { name: "item.proto".to_owned(), text: item }]).unwrap()
    };
    let schema = with_item(&text, "string");
    assert_eq!(schema.to_json(&framed(b"\0\x0a\x03\x0a\x01x")).unwrap(), br#"{"item":{"sku":"x"}}"#);
    assert_ne!(schema.canonical(), with_item(&text.replace("PII", "other"), "string").canonical());
    let reasons = with_item(&text, "double").conflicts_with(&schema, Compatibility::Backward);
    assert_reasons(&reasons, "field Item.sku (number 1) is written as string and read as double", "import");
    assert!(refusal(&text).contains("item.proto") && refusal(&text).contains("name it as a reference"));
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    let deep = format!("option (a) = {}", "{ a ".repeat(100_000));
    for (text, reason) in [
        ("syntax = \"proto3\";\nmessage A { strin a = 1; }", "2:13: name 'strin' is not defined"),
        (" \n", "it is empty"),
        ("abcd", "not a FileDescriptorProto"),
        (&deep, "nested more than 100 deep"),
        (&" ".repeat(600_000), "the limit is 524288"),
    ] {
        assert!(refusal(text).contains(reason), "{}", refusal(text));
    }
    parse(&format!("// {0}\n/* {0} */ option java_package = \"\\\"{0}\";", "{".repeat(200)));
    assert!("XML".parse::<Format>().unwrap_err().to_string().ends_with("expected AVRO, PROTOBUF or JSON"));
}

#[test]
fn changes_that_break_readers_name_the_field() {
    for (old, new, reason) in [
        ("string id = 1;", "bytes key = 1; int32 more = 2;", ""),
        ("int32 n = 1; string gone = 2;", "uint64 n = 1;", ""),
        ("int32 n = 1;", "optional int32 n = 1;", ""),
        ("int32 n = 1;", "oneof of { int32 n = 1; string s = 2; }", ""),
        ("Order next = 1; map<string, int32> a = 2;", "repeated Order next = 1; map<string, int64> b = 2;", ""),
        ("string id = 1;", "int64 id = 1;", "field shop.Order.id (number 1) is written as string and read as int64"),
        ("int32 n = 1;", "sint32 n = 1;", "written as int32 and read as sint32"),
        ("repeated int32 n = 1;", "int32 n = 1;", "written as repeated int32 and read as int32"),
        ("map<string, int32> a = 1;", "map<string, string> a = 1;", "shop.Order.AEntry.value"),
        ("oneof of { int32 a = 1; int32 b = 2; }", "oneof new { int32 a = 1; int32 b = 2; }", ""),
        ("oneof of { int32 a = 1; int32 b = 2; }", "oneof new { int32 a = 1; }", "oneof new lacks field shop.Order.b"),
        ("message Line {}", "", "lacks the message shop.Order.Line"),
        ("message A {} A a = 1;", "message A {} Order a = 1;", "written as shop.Order.A and read as shop.Order"),
        ("int32 a = 1; int32 b = 2;", "oneof of { int32 a = 1; int32 b = 2; }", "shop.Order.b (number 2) may be"),
        ("oneof of { int32 a = 1; int32 b = 2; }", "oneof of { int32 a = 1; }", "oneof of lacks field shop.Order.b"),
    ] {
        assert_reasons(&order(new).conflicts_with(&order(old), Compatibility::Backward), reason, new);
    }
}

#[test]
fn required_field_is_neither_added_nor_removed() {
    let with = parse("message A { required int32 a = 1; }");
    let without = parse("message A {}");
    assert_reasons(&with.conflicts_with(&without, Compatibility::Backward), "A.a (number 1) is required", "added");
    assert_reasons(&without.conflicts_with(&with, Compatibility::Backward), "lacks the required field A.a", "removed");
}

#[test]
fn levels_decide_who_must_read_whom() {
    let old = parse("message A { optional int32 a = 1; }");
    let new = parse("message A { required int32 a = 1; }");
    for (level, added, removed) in [("none", 0, 0), ("BACKWARD", 1, 0), ("FORWARD", 0, 1), ("FULL_TRANSITIVE", 1, 1)] {
        let level = level.parse().unwrap();
        assert_eq!((new.conflicts_with(&old, level).len(), old.conflicts_with(&new, level).len()), (added, removed));
    }
}

#[test]
fn records_are_checked_against_the_message_that_their_indexes_name() {
    let schema = order("string id = 1; repeated sint64 n = 2; Order next = 3; message Line { double price = 1; }");
    for (payload, reason) in [
        (&b"\0\x0a\x01x\x12\x02\x01\x02\x10\x04\x1a\0"[..], ""),
        (b"\x02\0", ""),
        (b"\x04\0\0\x09\0\0\0\0\0\0\0\0", ""),
        (b"\x04\0\0\x09\0", "field shop.Order.Line.price has no valid double"),
        (b"\0\x08\x01", "field shop.Order.id has no valid string"),
        (b"\0\x0a\x01\xff", "field shop.Order.id has no valid string"),
        (b"\0\x0a\x7fx", "field shop.Order.id has no valid string"),
        (b"\0\x1a\x02\x48\x01", "message shop.Order has no field 9"),
        (b"\x02\x02", "name no message"),
        (b"", "name no message"),
    ] {
        let found = Vec::from_iter(schema.validate(&framed(payload)).err().map(|error| error.to_string()));
        assert_reasons(&found, reason, &format!("{payload:?}"));
    }
    let proto2 = parse("message A { optional group G = 1 { required int32 a = 2; } }");
    assert_eq!(proto2.validate(&framed(b"\0\x0b\x10\x01\x0c")), Ok(()));
    assert_eq!(proto2.validate(&framed(b"\0\x0b\x0c")).unwrap_err().to_string(), "required field A.G.a is missing");
    assert_eq!(schema_id(&framed(b"")), Ok(7));
    assert!(schema_id(b"{\"a\":1}").is_err() && schema_id(b"\0\0").is_err());
}

#[test]
fn json_has_the_declared_names_and_default_values() {
    let json = order("string order_id = 1; int64 total = 2; bool paid = 3;").to_json(&framed(b"\0\x0a\x01x\x10\x07"));
    assert_eq!(json.unwrap(), br#"{"order_id":"x","total":7,"paid":false}"#);
}

#[test]
fn deep_records_are_refused_before_the_stack_overflows() {
    let nest = |head: &[u8], tag: u32| {
        let message = (0..2_000).fold(Vec::new(), |inner, _| {
            let mut outer = head.to_vec();
            prost::encoding::bytes::encode(tag, &inner, &mut outer);
            outer
        });
        let mut record = framed(b"\0");
        prost::encoding::bytes::encode(1, &message, &mut record);
        record
    };
    let refusal = order("Order next = 1;").validate(&nest(b"", 1)).unwrap_err();
    assert_eq!(refusal.to_string(), "message shop.Order is nested more than 100 deep");
    let any = parse("import \"google/protobuf/any.proto\"; message A { optional google.protobuf.Any a = 1; }");
    let refusal = any.to_json(&nest(b"\x0a\x27type.googleapis.com/google.protobuf.Any", 2)).unwrap_err();
    assert_eq!(refusal.to_string(), "its JSON is nested more than 64 deep");
}

#[test]
fn outline_keeps_the_options_that_records_depend_on() {
    let schema = parse(
        r#"syntax = "proto2"; enum E { option allow_alias = true; B = 1; A = 0; C = 1; }
           message M { optional int32 a = 1 [default = 7]; repeated int32 b = 2 [packed = true];
                       optional string c = 3 [default = "é\""]; optional bytes d = 4 [default = "\xff"]; }"#,
    );
    assert_eq!(parse(&schema.outline().unwrap()).canonical(), schema.canonical());
}

#[test]
fn options_with_long_names_are_refused_before_they_overflow_the_stack() {
    let head = r#"syntax = "proto2"; import "google/protobuf/descriptor.proto";
        message A { optional A a = 1; optional int32 v = 2; } extend google.protobuf.FileOptions { optional A x = 5000; }"#;
    let with_parts = |count| format!("{head} option (x){}.v = 1;", ".a".repeat(count));
    parse(&with_parts(20));
    assert!(refusal(&with_parts(100_000)).contains("more than 100 dots"));
    // File options with one empty uninterpreted option.
    assert!(refusal("QgO6PgA=").contains("uninterpreted"));
}

#[test]
fn json_becomes_the_first_message_or_is_refused_without_its_values() {
    let schema = order("string order_id = 1; int64 total = 2; Order next = 3; oneof of { bool a = 4; bool b = 5; }");
    for json in [r#"{"order_id":"x","total":7}"#, r#"{"orderId":"x","total":"7"}"#] {
        assert_eq!(schema.encode(7, json.as_bytes()), Ok(framed(b"\0\x0a\x01x\x10\x07")));
    }
    for (json, reason) in [
        (r#"{"next":{"total":"secret"}}"#, "field shop.Order.total has no valid int64"),
        (r#"{"sum":1}"#, "message shop.Order has no field sum"),
        (r#"{"a":true,"b":true}"#, "message shop.Order has several fields of one oneof"),
        ("1", "message shop.Order must be an object"),
    ] {
        assert_eq!(schema.encode(7, json.as_bytes()).unwrap_err().to_string(), reason);
    }
    let deep = [r#"{"next":"#.repeat(126), "{}".to_owned(), "}".repeat(126)].concat();
    assert!(schema.encode(7, deep.as_bytes()).unwrap_err().to_string().contains("nested more than"));
    let refusal = parse("message A { required int32 a = 1; }").encode(7, b"{}").unwrap_err();
    assert_eq!(refusal.to_string(), "required field A.a is missing");
}
