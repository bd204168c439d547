//! Schemas of records in protobuf and JSON Schema: parsing, compatibility, validation and conversion to JSON.
