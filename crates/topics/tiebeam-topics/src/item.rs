//! The identity of the items that records stand for. All idempotency keys of records follow from it.
//!
//! A record is identified by the place where it was first stored, which a restore keeps; see [`Lineage`]. A writer that
//! may store one item twice writes its [`ItemId`] into the record, and that takes precedence.

pub mod incarnation;
mod lineage;

use std::fmt;

use sha2::{Digest as _, Sha256};
use tiebeam_wire::checksum::crc32c;

pub use self::lineage::Lineage;
use crate::batch::{Header, ORIGIN_TOPIC_HEADER, Record};

/// The header that holds `ID.CHECKSUM`, in 32 and 8 hexadecimal digits.
///
/// Programs such as Kafka Streams pass headers on to all records that they derive from one. The checksum covers the
/// record's key and value, so that those records don't count as the same item.
pub const ITEM_HEADER: &str = "tiebeam-item";

/// The number of hexadecimal digits of an [`ItemId`].
const ID_DIGITS: usize = 32;

/// Identifies an item. All records of the item have the same id, and no other record has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ItemId(u128);

impl ItemId {
    /// Computes an id from `parts`. The `kind` of their owner keeps equal parts of different owners apart.
    #[must_use]
    pub fn derive(kind: &str, parts: &[&[u8]]) -> Self {
        let mut hasher = Sha256::new();
        for part in std::iter::once(&kind.as_bytes()).chain(parts) {
            hasher.update((part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
        let digest = hasher.finalize();
        Self::from_bytes(*digest.first_chunk().expect("SHA-256 has 32 bytes"))
    }

    /// Computes the id of a `record` that a writer makes of the cause that `parts` describe. The key and the value count
    /// too, since a cause may have another result after a restore.
    #[must_use]
    pub fn derive_with_content(kind: &str, parts: &[&[u8]], record: &Record) -> Self {
        Self::derive(kind, &[parts, &[&content_checksums(record)]].concat())
    }

    /// Makes the id of a new item.
    #[must_use]
    pub fn random() -> Self {
        Self(u128::from(tiebeam_world::random()) << 64 | u128::from(tiebeam_world::random()))
    }

    /// Returns the id of a record that was read from `partition`, and first stored by this `incarnation` of its topic.
    pub(crate) fn of(incarnation: u64, partition: u32, record: &Record) -> Self {
        if let Some(id) = Self::carried_by(record) {
            return id;
        }

        // A recovery uses offsets again within one incarnation. The timestamp and the content tell such records apart.
        let place = [incarnation, partition.into(), record.offset.get(), record.timestamp_ms.cast_unsigned()];
        Self::derive("record", &[place.map(u64::to_be_bytes).as_flattened(), &content_checksums(record)])
    }

    /// Returns the id in the [header](ITEM_HEADER) of `record`, unless that was written for another record.
    #[must_use]
    pub fn carried_by(record: &Record) -> Option<Self> {
        if tiebeam_world::mutation("key-from-position") {
            return None;
        }

        // Each failure is an item of its own. A redrive removes the letter's headers, and so brings the id back.
        let last =
            record.headers.iter().rfind(|header| header.key == ITEM_HEADER || header.key == ORIGIN_TOPIC_HEADER)?;
        let header = last.value.as_ref().filter(|_| last.key == ITEM_HEADER)?;
        let digits = str::from_utf8(header.get(..ID_DIGITS)?).ok()?;
        let id = Self(u128::from_str_radix(digits, 16).ok()?);
        (*header == id.header_for(record)).then_some(id)
    }

    /// Writes the id into `record`, whose key and value must be final. Needs [`has_item_ids`](crate::Topics::has_item_ids).
    pub fn attach(self, record: &mut Record) {
        let value = Some(self.header_for(record).into());
        record.headers.retain(|header| header.key != ITEM_HEADER);
        record.headers.push(Header { key: ITEM_HEADER.to_owned(), value });
    }

    /// Reads what [`ItemId::to_bytes`] has returned.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }

    /// Returns the id in big-endian order.
    #[must_use]
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// Returns the lower half of the id.
    #[must_use]
    pub const fn to_u64(self) -> u64 {
        self.0 as u64
    }

    fn header_for(self, record: &Record) -> String {
        let checksum = crc32c(&[&self.to_bytes()[..], &content_checksums(record)].concat());
        format!("{self}.{checksum:08x}")
    }
}

impl fmt::Display for ItemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0ID_DIGITS$x}", self.0)
    }
}

/// Returns the checksums of the key and of the value. Headers don't count, since dead letters and delays add some.
fn content_checksums(record: &Record) -> [u8; 8] {
    let [key, value] = [&record.key, &record.value].map(|field| crc32c(field.as_deref().unwrap_or_default()));
    (u64::from(key) << 32 | u64::from(value)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use tiebeam_wire::GroupId;

    use super::*;
    use crate::Offset;
    use crate::catalog::{PartitionMeta, TopicEntry};
    use crate::settings::{SettingChanges, TopicConfig};

    fn topic(first_group: u64, config: TopicConfig) -> TopicEntry {
        let partition = PartitionMeta { group: GroupId(first_group), replicas: Vec::new() };
        TopicEntry::new("orders".to_owned(), vec![partition], config)
    }

    /// Returns `saved` as a restore creates it from a backup that ends at `end`.
    fn restored(saved: &TopicEntry, end: u64, first_group: u64) -> TopicEntry {
        let ends = vec![Offset::ZERO.advance(end)];
        let lineage = saved.settings.lineage.clone().followed_by(saved.meta.partitions[0].group.0, ends);
        topic(first_group, saved.config.clone().with_lineage(&lineage))
    }

    fn tea_at(offset: u64) -> Record {
        Record { offset: Offset::ZERO.advance(offset), timestamp_ms: 1_000, ..Record::new("tea").with_key("ada") }
    }

    /// Receivers store keys, and topics store the header.
    #[test]
    fn id_and_header_are_golden() {
        let id = topic(40, TopicConfig::default()).item_id(0, &tea_at(15));
        assert_eq!(id.to_string(), "fbfd7086de1d9be098e33ccb557d5041");

        let mut record = tea_at(0);
        id.attach(&mut record);
        assert_eq!(record.header(ITEM_HEADER).unwrap(), "fbfd7086de1d9be098e33ccb557d5041.38f854f5");
    }

    #[test]
    fn repeated_restores_keep_the_ids_of_saved_records_and_give_others_to_new_ones() {
        let first = topic(40, TopicConfig::default());
        let second = restored(&first, 5, 50);
        let third = restored(&second, 8, 60);
        let id = |topic: &TopicEntry, offset| topic.item_id(0, &tea_at(offset));

        assert_eq!([id(&second, 4), id(&third, 4)], [id(&first, 4); 2]);
        assert_eq!(id(&third, 7), id(&second, 7));
        assert_ne!(id(&second, 5), id(&first, 5));
        assert_eq!(HashSet::from([id(&first, 8), id(&second, 8), id(&third, 8)]).len(), 3);
    }

    #[test]
    fn ids_outlast_the_replacement_of_all_settings() {
        let before = restored(&topic(40, TopicConfig::default()), 5, 50);
        let config = SettingChanges::new().replace_all(TopicConfig::default()).apply(before.config.clone()).unwrap();
        assert_eq!(topic(50, config).item_id(0, &tea_at(4)), before.item_id(0, &tea_at(4)));
    }

    #[test]
    fn noted_incarnation_keeps_the_id_in_a_topic_that_was_created_again() {
        let deleted = topic(40, TopicConfig::default());
        let created = topic(50, TopicConfig::default());
        let mut record = tea_at(15);
        deleted.note_incarnation(0, &mut record);
        created.note_incarnation(0, &mut record);

        assert_eq!(record.headers.len(), 1);
        assert_eq!(record.header("tiebeam-incarnation").unwrap(), "40.7b62f79a");
        assert_eq!(created.item_id(0, &record), deleted.item_id(0, &tea_at(15)));
    }

    /// Programs copy headers to other records.
    #[test]
    fn noted_incarnation_counts_for_no_other_record() {
        let mut record = tea_at(15);
        topic(40, TopicConfig::default()).note_incarnation(0, &mut record);
        assert_eq!(incarnation::noted("orders", 0, &record), Some(40));

        assert_eq!(incarnation::noted("invoices", 0, &record), None);
        assert_eq!(incarnation::noted("orders", 1, &record), None);
        assert_eq!(incarnation::noted("orders", 0, &Record { offset: Offset::ZERO, ..record.clone() }), None);
        assert_eq!(incarnation::noted("orders", 0, &Record { timestamp_ms: 2_000, ..record.clone() }), None);
        assert_eq!(incarnation::noted("orders", 0, &record.with_key("bob")), None);
    }

    #[test]
    fn carried_id_counts_at_any_offset_but_not_in_another_record() {
        let id = ItemId::derive("task", &[b"order-7/1"]);
        let mut record = tea_at(3);
        ItemId::random().attach(&mut record);
        id.attach(&mut record);

        let repeated = Record { offset: Offset::ZERO, timestamp_ms: 2_000, ..record.clone() };
        assert_eq!(topic(40, TopicConfig::default()).item_id(0, &repeated), id);
        assert_eq!(ItemId::carried_by(&record.clone().with_header(ORIGIN_TOPIC_HEADER, "orders")), None);
        assert_eq!(ItemId::carried_by(&record.clone().with_key("bob")), None);
        assert_eq!(ItemId::carried_by(&Record { value: Some("milk".into()), ..record }), None);
        assert_eq!(ItemId::carried_by(&tea_at(3).with_header(ITEM_HEADER, "7")), None);
    }
}
