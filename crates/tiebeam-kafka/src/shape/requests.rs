//! The fields of each request, in the versions that are served. The source is
//! `clients/src/main/resources/common/message` in Kafka's repository.

use kafka_protocol::messages::ApiKey;

use super::Field::{self, Data, Fixed, List, Since, Text, Until, Values};

const I8: Field = Fixed(1);
const I16: Field = Fixed(2);
const I32: Field = Fixed(4);
const I64: Field = Fixed(8);
const UUID: Field = Fixed(16);
const FLAG: Field = Fixed(1);

/// Topics, each with numbers of partitions.
const PARTITIONS: Field = List(&[Text, Values(&I32)]);

const FETCH: &[Field] = &[
    I32,
    I32,
    I32,
    I32,
    I8,
    Since(7, &I32),
    Since(7, &I32),
    List(&[Text, List(&[I32, Since(9, &I32), I64, Since(12, &I32), Since(5, &I64), I32])]),
    Since(7, &PARTITIONS),
    Since(11, &Text),
];

/// Returns the fields of a request; `None` if its body is never decoded.
pub(super) const fn fields(key: ApiKey) -> Option<&'static [Field]> {
    Some(match key {
        ApiKey::Produce => &[Text, I16, I32, List(&[Text, List(&[I32, Data])])],
        ApiKey::Fetch => FETCH,
        ApiKey::ListOffsets => &[I32, Since(2, &I8), List(&[Text, List(&[I32, Since(4, &I32), I64])])],
        ApiKey::Metadata => {
            &[List(&[Since(10, &UUID), Text]), Since(4, &FLAG), Since(8, &Until(10, &FLAG)), Since(8, &FLAG)]
        }
        ApiKey::OffsetCommit => {
            &[Text, I32, Text, Since(7, &Text), Until(4, &I64), List(&[Text, List(&[I32, I64, Since(6, &I32), Text])])]
        }
        ApiKey::OffsetFetch => {
            &[Until(7, &Text), Until(7, &PARTITIONS), Since(8, &List(&[Text, PARTITIONS])), Since(7, &FLAG)]
        }
        ApiKey::FindCoordinator => &[Until(3, &Text), Since(1, &I8), Since(4, &Values(&Text))],
        ApiKey::JoinGroup => {
            &[Text, I32, Since(1, &I32), Text, Since(5, &Text), Text, List(&[Text, Data]), Since(8, &Text)]
        }
        ApiKey::Heartbeat => &[Text, I32, Text, Since(3, &Text)],
        ApiKey::LeaveGroup => &[Text, Until(2, &Text), Since(3, &List(&[Text, Text, Since(5, &Text)]))],
        ApiKey::SyncGroup => &[Text, I32, Text, Since(3, &Text), Since(5, &Text), Since(5, &Text), List(&[Text, Data])],
        ApiKey::DescribeGroups => &[Values(&Text), Since(3, &FLAG)],
        ApiKey::ListGroups => &[Since(4, &Values(&Text))],
        ApiKey::SaslHandshake => &[Text],
        ApiKey::CreateTopics => &[List(&[Text, I32, I16, List(&[I32, Values(&I32)]), List(&[Text, Text])]), I32, FLAG],
        ApiKey::DeleteTopics => &[Values(&Text), I32],
        ApiKey::DeleteRecords => &[List(&[Text, List(&[I32, I64])]), I32],
        ApiKey::InitProducerId => &[Text, I32, Since(3, &I64), Since(3, &I16)],
        ApiKey::AddPartitionsToTxn => &[Text, I64, I16, PARTITIONS],
        ApiKey::AddOffsetsToTxn => &[Text, I64, I16, Text],
        ApiKey::EndTxn => &[Text, I64, I16, FLAG],
        ApiKey::TxnOffsetCommit => &[
            Text,
            Text,
            I64,
            I16,
            Since(3, &I32),
            Since(3, &Text),
            Since(3, &Text),
            List(&[Text, List(&[I32, I64, Since(2, &I32), Text])]),
        ],
        ApiKey::CreatePartitions => &[List(&[Text, I32, List(&[Values(&I32)])]), I32, FLAG],
        ApiKey::DescribeConfigs => &[List(&[I8, Text, Values(&Text)]), FLAG, Since(3, &FLAG)],
        ApiKey::AlterConfigs => &[List(&[I8, Text, List(&[Text, Text])]), FLAG],
        ApiKey::IncrementalAlterConfigs => &[List(&[I8, Text, List(&[Text, I8, Text])]), FLAG],
        ApiKey::DeleteGroups => &[Values(&Text)],
        ApiKey::OffsetForLeaderEpoch => &[Since(3, &I32), List(&[Text, List(&[I32, I32, I32])])],
        ApiKey::SaslAuthenticate => &[Data],
        _ => return None,
    })
}
