//! Makes the ids of the messages that an outbound bridge publishes.
//!
//! An id names the record's item, and so outlasts restores and recoveries. Before cluster version 5 it names the
//! record's position. The records that a bridge may have sent by then keep that form, or a repetition would get a
//! second id.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiebeam_bridge::{BridgeContext, BridgeError, Origin};
use tiebeam_kv_client::{Revision, Txn};
use tiebeam_topics::Offset;
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::TopicEntry;
use tiebeam_topics::item::ItemId;
use tokio::sync::OnceCell;

use crate::loops;

/// The message ids of one run of a bridge.
pub(crate) struct MessageIds {
    context: BridgeContext,
    topic: String,
    earlier: OnceCell<EarlierRecords>,
}

/// The message ids of one write.
pub(crate) struct Naming<'a> {
    bridge: u64,
    /// `None` before cluster version 5.
    items: Option<(Arc<TopicEntry>, &'a EarlierRecords)>,
}

/// The records that the bridge may have sent before cluster version 5. It is stored once, as JSON.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct EarlierRecords {
    /// The first Raft group of the topic.
    incarnation: u64,
    /// The end of each partition.
    ends: Vec<Offset>,
}

impl MessageIds {
    /// Must precede [`loops::register`], which tells a later run that this one may have sent records.
    pub(crate) async fn open(context: &BridgeContext, topic: &str) -> Result<Self, BridgeError> {
        let ids = Self { context: context.clone(), topic: topic.to_owned(), earlier: OnceCell::new() };
        ids.naming().await?;
        Ok(ids)
    }

    pub(crate) async fn naming(&self) -> Result<Naming<'_>, BridgeError> {
        let BridgeContext { id, topics, .. } = &self.context;
        let unreadable = |error| BridgeError::new("topic can't be read", &error);
        if !topics.has_item_ids().await.map_err(unreadable)? {
            return Ok(Naming { bridge: *id, items: None });
        }

        let earlier = self.earlier.get_or_try_init(|| self.read_or_store_earlier()).await?;
        let topic = topics.entry(&self.topic).await.map_err(unreadable)?;
        Ok(Naming { bridge: *id, items: Some((topic, earlier)) })
    }

    async fn read_or_store_earlier(&self) -> Result<EarlierRecords, BridgeError> {
        let kv = &self.context.kv;
        let key = format!("{}earlier-records", self.context.key_prefix());
        let what = format!("key {key} can't be used");
        loop {
            if let Some(pair) = kv.get(&key).await.map_err(|error| BridgeError::new(&what, &error))? {
                return serde_json::from_slice(&pair.value).map_err(|error| BridgeError::new(&what, &error));
            }

            let earlier = self.find_earlier().await?;
            tracing::debug!(bridge = self.context.name, ?earlier, "later records get the ids of their items");
            let value = serde_json::to_vec(&earlier).map_err(|error| BridgeError::new(&what, &error))?;
            // If another run is faster, its value counts.
            kv.txn(&Txn::put_if(&key, Revision(0), value)).await.map_err(|error| BridgeError::new(&what, &error))?;
        }
    }

    async fn find_earlier(&self) -> Result<EarlierRecords, BridgeError> {
        if !loops::is_registered(&self.context).await? {
            return Ok(EarlierRecords::default());
        }

        let topics = &self.context.topics;
        let topic = topics.find_latest(&self.topic).await;
        let topic = topic.map_err(|error| BridgeError::new("topic can't be read", &error))?;
        let mut ends = Vec::new();
        for partition in &topic.partitions {
            let marks = topics.watermarks(partition).await;
            ends.push(marks.map_err(|reason| BridgeError(format!("topic can't be read: {reason}")))?.end);
        }
        Ok(EarlierRecords { incarnation: topic.partitions.first().map_or(0, |first| first.group.0), ends })
    }
}

impl Naming<'_> {
    pub(crate) fn id_of(&self, Origin { incarnation, partition, .. }: &Origin, record: &Record) -> String {
        let item = match &self.items {
            Some((topic, earlier)) if !earlier.contains(topic, *partition, record.offset) => {
                Some(topic.item_id(*partition, record))
            }
            _ => ItemId::carried_by(record),
        };

        match item {
            Some(item) => format!("{:x}-{item}", self.bridge),
            None => format!("{:x}-{incarnation}-{partition}-{}", self.bridge, record.offset),
        }
    }
}

impl EarlierRecords {
    fn contains(&self, topic: &TopicEntry, partition: u32, offset: Offset) -> bool {
        let is_same_topic = topic.meta.partitions.first().is_some_and(|first| first.group.0 == self.incarnation);
        is_same_topic && self.ends.get(partition as usize).is_some_and(|end| offset < *end)
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_topics::catalog::PartitionMeta;
    use tiebeam_topics::item::Lineage;
    use tiebeam_topics::settings::TopicConfig;
    use tiebeam_wire::GroupId;

    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::ZERO.advance(offset)
    }

    /// Returns the message id of a record in the topic with this `incarnation` and `lineage`.
    fn id(earlier: &EarlierRecords, incarnation: u64, lineage: &Lineage, offset: u64) -> String {
        let partition = PartitionMeta { group: GroupId(incarnation), replicas: Vec::new() };
        let topic = TopicEntry::new("orders".to_owned(), vec![partition], TopicConfig::default().with_lineage(lineage));
        let naming = Naming { bridge: 42, items: Some((Arc::new(topic), earlier)) };

        let record = Record { offset: at(offset), timestamp_ms: 1_000, ..Record::new("tea").with_key("ada") };
        naming.id_of(&Origin { topic: "orders".into(), incarnation, partition: 0 }, &record)
    }

    #[test]
    fn restored_record_keeps_its_id_and_a_new_one_at_a_lost_offset_gets_another() {
        let earlier = EarlierRecords::default();
        let restored = Lineage::default().followed_by(40, vec![at(16)]);

        assert_eq!(id(&earlier, 40, &Lineage::default(), 15), "2a-fbfd7086de1d9be098e33ccb557d5041");
        assert_eq!(id(&earlier, 50, &restored, 15), "2a-fbfd7086de1d9be098e33ccb557d5041");
        assert_ne!(id(&earlier, 50, &restored, 16), id(&earlier, 40, &Lineage::default(), 16));
    }

    #[test]
    fn records_from_before_cluster_version_5_keep_the_ids_of_their_positions() {
        let golden = r#"{"incarnation":40,"ends":[15]}"#;
        let earlier: EarlierRecords = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&earlier).unwrap(), golden);

        assert_eq!(id(&earlier, 40, &Lineage::default(), 14), "2a-40-0-14");
        assert_eq!(id(&earlier, 40, &Lineage::default(), 15), "2a-fbfd7086de1d9be098e33ccb557d5041");
    }
}
