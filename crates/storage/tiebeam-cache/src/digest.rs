use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest as _, Sha256};

use crate::error::InvalidCacheKey;

/// Identifies a key on all nodes: the SHA-256 of its JSON, with the fields of objects in order of name.
///
/// Keys are often tokens or addresses of people, and viewers can read the invalidations in the key store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Digest([u8; 32]);

impl Digest {
    pub(crate) fn of(key: &(impl Serialize + ?Sized)) -> Result<Self, InvalidCacheKey> {
        let mut json = serde_json::to_value(key).map_err(|error| InvalidCacheKey(error.to_string()))?;
        json.sort_all_objects();
        Ok(Self(Sha256::digest(json.to_string()).into()))
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(self.0))
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        hex::FromHex::from_hex(String::deserialize(deserializer)?).map(Self).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[test]
    fn digest_depends_on_the_json_of_a_key_but_not_on_the_order_of_its_fields() {
        #[derive(Serialize)]
        struct Key {
            shop: &'static str,
            item: u32,
        }
        assert_eq!(Digest::of(&Key { shop: "a", item: 7 }), Digest::of(&json!({ "item": 7, "shop": "a" })));
        assert_ne!(Digest::of(&42), Digest::of("42"));
        assert!(Digest::of(&BTreeMap::from([((1, 2), 3)])).is_err());
    }
}
