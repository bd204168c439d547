//! Finds instances by definition, status, time and attributes.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use crate::command::TaskReport;
use crate::query::{InstanceDetails, InstanceFilter, Status};
use crate::signal::UnreadSignal;
use crate::statistics::Statistics;
use crate::waiting::Waiting;

/// First byte of an [`IndexQuery`] and of its answer.
const VERSION: u8 = 4;

/// Named texts by which an instance can be found, such as its customer. Names that begin with `aws.` or `tiebeam.` are
/// set by the cluster.
pub type Attributes = BTreeMap<String, String>;

/// The attribute that an unfinished instance has once its journal is half full, or its definition has used half of the
/// events that it may. Its value is `large`.
pub const JOURNAL_ATTRIBUTE: &str = "tiebeam.journal";
pub(crate) const LARGE: &str = "large";

/// The attribute that counts the rows of CSV files whose items lack data, because it was in columns without a header.
pub(crate) const TRUNCATED_ROWS_ATTRIBUTE: &str = "tiebeam.truncated-rows";

/// The attribute of an instance whose code has taken steps in the order of a hash map. Its value is `true`.
pub(crate) const HASH_ORDER_ATTRIBUTE: &str = "tiebeam.hash-order";

/// The attribute of a parent that names the last child for which it had to wait because something was stuck.
pub(crate) const STUCK_CHILD_ATTRIBUTE: &str = "tiebeam.stuck-child";

/// The attribute of an instance with an unfinished map whose files couldn't be written. Its value is `true`.
pub(crate) const UNWRITTEN_RESULTS_ATTRIBUTE: &str = "tiebeam.unwritten-results";

/// The attribute that has the token of an instance's last redrive.
pub(crate) const REDRIVE_ATTRIBUTE: &str = "tiebeam.redrive";

/// The conditions of [`Workflows::search`](crate::Workflows::search). An instance must meet all of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Search {
    /// The definition, the status, and where the previous page has ended.
    pub filter: InstanceFilter,
    /// Only instances that were started at this time or later, in milliseconds since 1970.
    pub started_from_ms: Option<i64>,
    /// Only instances that were started before this time.
    pub started_until_ms: Option<i64>,
    /// Only instances that have these attributes with these values.
    pub attributes: Attributes,
    /// The maximum number of instances, capped at 1,000. Default: 100.
    pub limit: u32,
}

/// An instance that a search has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Found {
    /// The instance, without its input and its result.
    pub details: InstanceDetails,
    /// All its attributes.
    pub attributes: Attributes,
}

/// The place of an instance in a list, which has the greatest first: its start and its id.
pub(crate) type Rank = (i64, String);

/// A query of cluster version 3. The order of variants and fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum IndexQuery {
    Search(Search),
    Attributes { id: String },
    Statistics,
    Waiting { id: String },
    // Needs cluster version 4.
    Signals { id: String },
    // Needs cluster version 5.
    Reports { id: String },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum IndexAnswer {
    /// If the partition has looked at many instances without filling the page, `resume` is the last of them.
    Found {
        found: Vec<Found>,
        resume: Option<Rank>,
    },
    Attributes(Option<Attributes>),
    Statistics(Statistics),
    /// The replica can't read its rows.
    Refused(String),
    Waiting(Waiting),
    Signals(Option<Vec<UnreadSignal>>),
    /// The outcomes of callbacks, with their tokens.
    Reports(Vec<(String, TaskReport)>),
}

impl Default for Search {
    fn default() -> Self {
        InstanceFilter::default().into()
    }
}

impl From<InstanceFilter> for Search {
    fn from(filter: InstanceFilter) -> Self {
        Self { filter, started_from_ms: None, started_until_ms: None, attributes: Attributes::new(), limit: 100 }
    }
}

impl Search {
    /// Keeps only the instances of this definition.
    #[must_use]
    pub fn definition(mut self, name: impl Into<String>) -> Self {
        self.filter.definition = Some(name.into());
        self
    }

    /// Keeps only the instances with this status.
    #[must_use]
    pub const fn status(mut self, status: Status) -> Self {
        self.filter.status = Some(status);
        self
    }

    /// Keeps only the instances whose attribute `name` has this value.
    #[must_use]
    pub fn attribute(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.attributes.insert(name.into(), value.into());
        self
    }

    /// Makes this the search for the page that follows `last`.
    #[must_use]
    pub fn after(mut self, last: &Found) -> Self {
        self.filter.before = Some(last.rank());
        self
    }

    /// Returns the rank that all results are below, if there is one.
    pub(crate) fn bound(&self) -> Option<Rank> {
        self.filter.before.clone().into_iter().chain(self.started_until_ms.map(|ms| (ms, String::new()))).min()
    }
}

impl Found {
    pub(crate) fn rank(&self) -> Rank {
        (self.details.started_ms, self.details.view.id.clone())
    }
}

impl IndexQuery {
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(VERSION, self)
    }

    /// Reads `request`; `None` if it is another query.
    pub(crate) fn decode(request: &[u8]) -> Option<Self> {
        codec::decode(VERSION, request).ok()
    }
}

impl IndexAnswer {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(VERSION, bytes)
    }
}
