//! Collects the figures of one sample of the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_metrics::{Family, Kind, Labels, Series, Value};

use crate::report::Report;

/// A function that writes a subsystem's figures into each sample.
pub type Recorder = fn(&Report, &mut Sample);

/// The object of a figure that is about the whole cluster.
pub const CLUSTER: &str = "";

/// The counters of objects, by the name of the counter, the object and the Raft group that counts a part of it.
pub(crate) type Counters = BTreeMap<&'static str, BTreeMap<String, BTreeMap<u32, u64>>>;

/// The figures of the cluster at one moment. Each has a name, and is about an object or about the [`CLUSTER`].
#[derive(Debug, Default)]
pub struct Sample {
    /// The counters of the sample before, with their age; none if there is no recent one.
    before: Option<(Counters, Duration)>,
    pub(crate) counters: Counters,
    /// The growth per second, by the name of the counter and the object.
    pub(crate) rates: BTreeMap<&'static str, BTreeMap<String, f64>>,
    figures: BTreeMap<&'static str, Vec<Series>>,
}

impl Sample {
    pub(crate) fn after(before: Option<(Counters, Duration)>) -> Self {
        Self { before, ..Self::default() }
    }

    /// Sets a figure, which is kept for charts.
    pub fn set(&mut self, name: &'static str, object: &str, value: f64) {
        self.figures.entry(name).or_default().push(Series { labels: labels(object), value: Value::Number(value) });
    }

    /// Notes a counter whose parts are counted by several Raft groups, and returns its growth per second.
    ///
    /// Only the parts that the sample before also had count, since a sum would jump whenever a leader doesn't report.
    /// Returns none if there is no such part.
    pub fn count(&mut self, name: &'static str, object: &str, parts: BTreeMap<u32, u64>) -> Option<f64> {
        let rate = self.rate(name, object, &parts);

        self.counters.entry(name).or_default().insert(object.to_owned(), parts);
        if let Some(rate) = rate {
            self.rates.entry(name).or_default().insert(object.to_owned(), rate);
        }
        rate
    }

    /// Returns the figures; none without a recent sample before this one, since rates would be missing.
    pub(crate) fn families(&self) -> Option<Vec<Family>> {
        self.before.as_ref()?;

        let families = self.figures.iter().map(|(name, series)| Family {
            name: (*name).to_owned(),
            help: String::new(),
            kind: Kind::Gauge,
            series: series.clone(),
        });
        Some(families.collect())
    }

    fn rate(&self, name: &str, object: &str, parts: &BTreeMap<u32, u64>) -> Option<f64> {
        let (counters, period) = self.before.as_ref()?;
        let before = counters.get(name)?.get(object)?;

        let grown = parts.iter().filter_map(|(part, total)| Some(total.saturating_sub(*before.get(part)?)));
        grown.reduce(u64::saturating_add).map(|grown| grown as f64 / period.as_secs_f64())
    }
}

/// Returns the labels under which the figures of `object` are stored.
pub(crate) fn labels(object: &str) -> Labels {
    Labels::from_iter([("object", object)])
}
