use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use metrics::{Counter, Gauge, Key, KeyName, Metadata, SharedString, Unit};

use crate::family::{self, Kind, Value};
use crate::labels::Labels;
use crate::{Histogram, Scrape};

/// The largest number of time series of a program; each combination of labels counts. Further ones are refused and
/// counted.
pub const SERIES_MAX: usize = 10_000;

/// The metrics that this program and its libraries record with the macros of the crate [`metrics`].
pub static PROGRAM: Recorder = Recorder::new();

/// Collects metrics that are recorded with the macros of the crate [`metrics`].
///
/// All series with the same name must have the same type; others are refused. Characters that Prometheus doesn't allow
/// in names become `_`. Histograms whose names end in `_seconds` have buckets from 0.1 ms to 10 s, all others from 1 to
/// 2^30.
#[derive(Debug)]
pub struct Recorder {
    table: RwLock<Table>,
    refused: AtomicU64,
}

#[derive(Debug)]
struct Table {
    /// By the key that the program uses. Each use of a macro looks its key up here.
    known: HashMap<Key, Series, BuildHasherDefault<KeyHasher>>,
    /// By name and labels, as they are written.
    families: BTreeMap<String, BTreeMap<Labels, Series>>,
    help: BTreeMap<String, SharedString>,
}

/// Passes on the hash that a [`Key`] carries.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write_u64(&mut self, hash: u64) {
        self.0 = self.0.rotate_left(8) ^ hash;
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Clone, Debug)]
enum Series {
    Counter(Arc<AtomicU64>),
    Gauge(Arc<AtomicU64>),
    Histogram(Arc<Histogram>),
}

impl Recorder {
    const fn new() -> Self {
        let table = Table {
            known: HashMap::with_hasher(BuildHasherDefault::new()),
            families: BTreeMap::new(),
            help: BTreeMap::new(),
        };
        Self { table: RwLock::new(table), refused: AtomicU64::new(0) }
    }

    /// Makes the macros of the crate [`metrics`] record here, in the whole process. If the program has already
    /// installed another recorder, that one stays.
    pub fn install(&'static self) {
        let _ = metrics::set_global_recorder(self);
    }

    /// Writes all metrics to `scrape`.
    pub fn measure(&self, scrape: &mut Scrape) {
        let refused = self.refused.load(Ordering::Relaxed);
        scrape.counter(
            "tiebeam_metrics_refused_total",
            "Values of the program's own metrics that weren't recorded.",
            refused,
        );
        let table = self.table.read().unwrap_or_else(PoisonError::into_inner);
        for (name, family) in &table.families {
            let Some(kind) = family.values().next().map(Series::kind) else { continue };
            let read =
                |(labels, series): (&Labels, &Series)| family::Series { labels: labels.clone(), value: series.read() };
            let help = table.help.get(name).map_or("Counted by the program.", |help| help);
            scrape.add(name, kind, help, family.iter().map(read).collect());
        }
    }

    fn series(&self, key: &Key, new: impl FnOnce() -> Series) -> Option<Series> {
        let known = self.table.read().unwrap_or_else(PoisonError::into_inner).known.get(key).cloned();
        if known.is_some() {
            return known;
        }
        self.table.write().unwrap_or_else(PoisonError::into_inner).add(key, new())
    }

    /// Counts a metric that can't be recorded, logs the first one, and returns the placeholder `noop`.
    fn refuse<T>(&self, key: &Key, noop: T) -> T {
        if self.refused.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::warn!(
                name = key.name(),
                "refused a metric: its name has another type, or there are already {SERIES_MAX} series"
            );
        }
        noop
    }

    fn describe(&self, name: &KeyName, help: SharedString) {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        if table.help.len() < SERIES_MAX {
            table.help.insert(sanitize_name(name.as_str()), help);
        }
    }
}

impl Table {
    fn add(&mut self, key: &Key, new: Series) -> Option<Series> {
        if self.known.len() >= SERIES_MAX {
            return None;
        }
        let family = self.families.entry(sanitize_name(key.name())).or_default();
        if family.values().next().is_some_and(|other| other.kind() != new.kind()) {
            return None;
        }
        // Sorted and without duplicates, so that equal sets of labels are equal.
        let labels: BTreeMap<String, &str> =
            key.labels().map(|label| (sanitize_label(label.key()), label.value())).collect();
        let labels = labels.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        let series = family.entry(labels).or_insert(new).clone();
        self.known.insert(key.to_retained(), series.clone());
        Some(series)
    }
}

impl Series {
    const fn kind(&self) -> Kind {
        match self {
            Self::Counter(_) => Kind::Counter,
            Self::Gauge(_) => Kind::Gauge,
            Self::Histogram(_) => Kind::Histogram,
        }
    }

    fn read(&self) -> Value {
        match self {
            Self::Counter(count) => Value::Number(count.load(Ordering::Relaxed) as f64),
            Self::Gauge(bits) => Value::Number(f64::from_bits(bits.load(Ordering::Relaxed))),
            Self::Histogram(histogram) => Value::Histogram(histogram.read()),
        }
    }
}

impl metrics::Recorder for Recorder {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, help);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, help);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        match self.series(key, || Series::Counter(Arc::default())) {
            Some(Series::Counter(count)) => Counter::from_arc(count),
            _ => self.refuse(key, Counter::noop()),
        }
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        match self.series(key, || Series::Gauge(Arc::default())) {
            Some(Series::Gauge(bits)) => Gauge::from_arc(bits),
            _ => self.refuse(key, Gauge::noop()),
        }
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> metrics::Histogram {
        let new = || if key.name().ends_with("_seconds") { Histogram::seconds() } else { Histogram::sizes() };
        match self.series(key, || Series::Histogram(Arc::new(new()))) {
            Some(Series::Histogram(histogram)) => metrics::Histogram::from_arc(histogram),
            _ => self.refuse(key, metrics::Histogram::noop()),
        }
    }
}

/// Replaces the characters that Prometheus doesn't allow in names.
fn sanitize_name(name: &str) -> String {
    let known = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    let sanitized: String = name.chars().map(known).collect();
    if sanitized.starts_with(|c: char| c.is_ascii_digit()) || sanitized.is_empty() {
        format!("_{sanitized}")
    } else {
        sanitized
    }
}

/// Works as [`sanitize_name`], but for labels. Labels with a reserved name get the prefix `exported_`, as in
/// Prometheus.
fn sanitize_label(name: &str) -> String {
    let sanitized = sanitize_name(name);
    if sanitized == "le" || sanitized.starts_with("__") { format!("exported_{sanitized}") } else { sanitized }
}

#[cfg(test)]
mod tests {
    use metrics::{counter, describe_counter, gauge, histogram, with_local_recorder};

    use super::*;

    fn rendered(recorder: &Recorder) -> String {
        let mut scrape = Scrape::default();
        recorder.measure(&mut scrape);
        let text = scrape.into_text();
        let own = text.match_indices('\n').nth(2).map_or(0, |(at, _)| at + 1);
        text[own..].to_owned()
    }

    /// Fails if a program's metric names make the whole output invalid, so that no metric of the node can be read.
    #[test]
    fn metrics_of_a_program_are_rendered() {
        let recorder = Recorder::new();
        with_local_recorder(&recorder, || {
            describe_counter!("2nd http.requests", "Two\nlines \\ one");
            counter!("2nd http.requests", "path" => "a\"b\\c\nd", "le" => "1", "__name__" => "x").increment(3);
            counter!("2nd_http.requests", "__name__" => "x", "path" => "a\"b\\c\nd", "le" => "1").increment(4);
            gauge!("load").set(f64::INFINITY);
        });
        let expected = "# HELP _2nd_http_requests Two\\nlines \\\\ one\n# TYPE _2nd_http_requests counter\n\
            _2nd_http_requests{exported___name__=\"x\",exported_le=\"1\",path=\"a\\\"b\\\\c\\nd\"} 7\n\
            # HELP load Counted by the program.\n# TYPE load gauge\nload inf\n";
        assert_eq!(rendered(&recorder), expected);
    }

    #[test]
    fn histogram_counts_each_number_once_and_shows_sums() {
        let recorder = Recorder::new();
        with_local_recorder(&recorder, || {
            for size in [0.0, 1.0, 1.5, 4.0, 5e9, f64::NAN] {
                histogram!("size", "of" => "a").record(size);
            }
        });
        let text = rendered(&recorder);
        let found: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("size_")).collect();
        assert_eq!(found[..2], ["bucket{of=\"a\",le=\"1\"} 2", "bucket{of=\"a\",le=\"4\"} 4"]);
        assert_eq!(
            found[15..],
            [
                "bucket{of=\"a\",le=\"1073741824\"} 4",
                "bucket{of=\"a\",le=\"+Inf\"} 5",
                "sum{of=\"a\"} 5000000006.5",
                "count{of=\"a\"} 5"
            ]
        );
    }

    #[test]
    fn refused_metrics_are_counted() {
        let recorder = Recorder::new();
        with_local_recorder(&recorder, || {
            counter!("orders").increment(1);
            gauge!("orders", "shop" => "a").set(5);
            for customer in 0..SERIES_MAX {
                counter!("visits", "customer" => customer.to_string()).increment(1);
            }
        });
        assert_eq!(recorder.refused.load(Ordering::Relaxed), 2);
        assert_eq!(rendered(&recorder).lines().filter(|line| line.starts_with("visits{")).count(), SERIES_MAX - 1);
    }
}
