use std::path::Path;

use anyhow::Result;

use crate::app;
use crate::flights::{self, Reference};

/// The numbers that the cluster must report, computed from the file without a cluster.
#[derive(Debug)]
pub(super) struct Expected {
    pub(super) reference: Reference,
    /// The number of workflows, one for each cancelled flight.
    pub(super) workflows: u64,
    /// The number of workflows whose last step fails permanently.
    pub(super) compensated: u64,
    /// The number of simulated failures that are retried.
    pub(super) retries: u64,
}

impl Expected {
    pub(super) fn compute(file: &Path) -> Result<Self> {
        let reference = flights::compute_reference(file)?;
        let mut workflows = 0;
        let mut compensated = 0;
        let mut retries = 0;
        for row in flights::reader(file)? {
            let (line, raw) = row?;
            if flights::parse(&raw).is_ok_and(|flight| flight.cancelled) {
                workflows += 1;
                compensated += u64::from(app::fails_permanently(line));
                retries += if app::fails_twice(line) { 2 } else { 0 };
            }
        }
        Ok(Self { reference, workflows, compensated, retries })
    }
}
