//! The latest output of this node's instances.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tiebeam_deployments::{Assignment, LOG_LINES_MAX, LogLine, LogRequest};

/// The limits of one instance's output. The oldest lines are dropped.
const LINES_MAX: usize = 1_000;
const BYTES_MAX: usize = 256 * 1024;
/// The longest line of output, in bytes. The rest is cut off.
const LINE_BYTES_MAX: usize = 4096;

/// The limits of the output of all commands of one version. The oldest lines are dropped.
const COMMAND_LINES_MAX: usize = 10_000;
/// The size of that output. The oldest lines are dropped.
const COMMAND_BYTES_MAX: usize = 1024 * 1024;

/// Stands for all commands in the key of a buffer. With a buffer for each run, a schedule would displace the output of
/// quiet instances.
const COMMANDS: u32 = u32::MAX;

/// The most buffers. The one that was written least recently is dropped.
const BUFFERS_MAX: usize = 256;

/// The deployment, the instance, and the revision that stored the version.
pub(crate) type BufferKey = (String, u32, u64);

/// Keeps the output of each version of each instance, also after the instance is gone: that of an update which was
/// rolled back is the most wanted.
#[derive(Debug)]
pub(crate) struct Logs {
    buffers: BTreeMap<BufferKey, Buffer>,
    sequence: u64,
}

#[derive(Debug, Default)]
struct Buffer {
    lines: VecDeque<LogLine>,
    bytes: usize,
}

impl Logs {
    /// Numbers lines from the time in microseconds on, so that a reader who follows them survives the node's restart.
    pub(crate) fn new(now_ms: i64) -> Self {
        Self { buffers: BTreeMap::new(), sequence: now_ms.unsigned_abs().saturating_mul(1_000) }
    }

    pub(crate) fn push(&mut self, assignment: &Assignment, revision: u64, at_ms: i64, text: &str) {
        let text = text[..text.floor_char_boundary(LINE_BYTES_MAX)].to_owned();
        let line = LogLine {
            sequence: self.sequence + 1,
            at_ms,
            instance: assignment.instance,
            version: assignment.version,
            text,
            run: assignment.run().map(str::to_owned),
        };
        let writer = if line.run.is_some() { COMMANDS } else { assignment.instance };
        self.insert((assignment.deployment.clone(), writer, revision), line);
    }

    /// Adds a line that already has its number.
    pub(crate) fn insert(&mut self, key: BufferKey, line: LogLine) {
        self.sequence = self.sequence.max(line.sequence);
        let (lines_max, bytes_max) =
            if line.run.is_some() { (COMMAND_LINES_MAX, COMMAND_BYTES_MAX) } else { (LINES_MAX, BYTES_MAX) };
        let buffer = self.buffers.entry(key).or_default();
        buffer.bytes += line.text.len();
        buffer.lines.push_back(line);

        while buffer.lines.len() > lines_max || buffer.bytes > bytes_max {
            buffer.bytes -= buffer.lines.pop_front().map_or(0, |line| line.text.len());
        }

        if self.buffers.len() > BUFFERS_MAX {
            let last_written = |buffer: &Buffer| buffer.lines.back().map(|line| line.sequence);
            let oldest = self.buffers.values().map(last_written).min();
            self.buffers.retain(|_, buffer| Some(last_written(buffer)) != oldest);
        }
    }

    /// Returns a number that grows with each line.
    pub(crate) const fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(crate) fn keys(&self) -> BTreeSet<BufferKey> {
        self.buffers.keys().cloned().collect()
    }

    pub(crate) fn lines_after(&self, key: &BufferKey, sequence: u64) -> Vec<LogLine> {
        let Some(Buffer { lines, .. }) = self.buffers.get(key) else { return Vec::new() };
        lines.range(lines.partition_point(|line| line.sequence <= sequence)..).cloned().collect()
    }

    pub(crate) fn read(&self, request: &LogRequest) -> Vec<LogLine> {
        let buffers = self.buffers.iter().filter(|((deployment, instance, revision), _)| {
            *deployment == request.deployment
                && *revision >= request.created
                && request.instance.is_none_or(|wanted| wanted == *instance)
        });
        let lines = buffers.flat_map(|(_, buffer)| &buffer.lines);
        let is_wanted = |line: &&LogLine| {
            request.after.is_none_or(|after| line.sequence > after)
                && request.version.is_none_or(|version| line.version == version)
                && (request.run.is_none() || line.run == request.run)
        };
        let mut lines: Vec<_> = lines.filter(is_wanted).collect();
        lines.sort_by_key(|line| line.sequence);

        let limit = request.limit.min(LOG_LINES_MAX) as usize;
        let skipped = if request.after.is_some() { 0 } else { lines.len().saturating_sub(limit) };
        lines.into_iter().skip(skipped).take(limit).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment_file::tests::assignment;

    fn texts(logs: &Logs, instance: Option<u32>, after: Option<u64>, limit: u32) -> Vec<String> {
        let request =
            LogRequest { deployment: "resize".to_owned(), created: 5, instance, after, limit, ..LogRequest::default() };
        logs.read(&request).into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn reader_gets_the_last_lines_or_those_after_a_number() {
        let mut logs = Logs::new(0);
        for (instance, text) in [(1, "a"), (0, "b"), (1, "c"), (0, "d")] {
            logs.push(&assignment(instance), 5, 0, text);
        }
        logs.push(&Assignment { deployment: "other".to_owned(), ..assignment(0) }, 5, 0, "e");
        assert_eq!(texts(&logs, None, None, 3), ["b", "c", "d"]);
        assert_eq!(texts(&logs, None, Some(1), 2), ["b", "c"]);
        assert_eq!(texts(&logs, Some(1), None, 9), ["a", "c"]);
    }

    fn command(run: &str) -> Assignment {
        let mut assignment = assignment(0);
        let command = serde_json::json!({ "run": run, "spec": { "command": ["a"] }, "incarnation": 1 });
        assignment.terms.command = Some(serde_json::from_value(command).unwrap());
        assignment
    }

    #[test]
    fn version_or_run_is_selected_before_the_limit_applies() {
        let mut logs = Logs::new(0);
        logs.push(&Assignment { version: 3, ..assignment(0) }, 6, 0, "broken");
        logs.push(&command("first"), 5, 0, "of the first run");
        logs.push(&command("second"), 5, 0, "of the second run");
        logs.push(&assignment(0), 5, 0, "serving");

        let last = LogRequest { deployment: "resize".to_owned(), limit: 1, ..LogRequest::default() };
        assert_eq!(logs.read(&LogRequest { version: Some(3), ..last.clone() })[0].text, "broken");
        assert_eq!(logs.read(&LogRequest { run: Some("first".to_owned()), ..last })[0].text, "of the first run");
    }

    #[test]
    fn many_runs_displace_no_output_of_an_instance() {
        let mut logs = Logs::new(0);
        logs.push(&assignment(0), 5, 0, "quiet");
        for number in 0..=COMMAND_LINES_MAX {
            logs.push(&command(&number.to_string()), 5, 0, "done");
        }
        assert_eq!(texts(&logs, Some(0), None, 9), ["quiet"]);
        assert_eq!(logs.lines_after(&("resize".to_owned(), COMMANDS, 5), 0).len(), COMMAND_LINES_MAX);
    }

    #[test]
    fn lines_of_a_deleted_deployment_with_the_same_name_are_left_out() {
        let mut logs = Logs::new(0);
        for (revision, text) in [(4, "deleted"), (5, "first"), (4, "late"), (8, "updated")] {
            logs.push(&assignment(0), revision, 0, text);
        }
        assert_eq!(texts(&logs, None, None, 9), ["first", "updated"]);
    }

    #[test]
    fn lines_bytes_and_buffers_are_limited_and_a_flood_spares_other_instances() {
        let mut logs = Logs::new(0);
        logs.push(&assignment(0), 5, 0, "quiet");
        for number in 0..10 * LINES_MAX {
            logs.push(&assignment(1), 5, 0, &number.to_string());
            logs.push(&assignment(2), 5, 0, &"€".repeat(LINE_BYTES_MAX));
        }
        assert_eq!(texts(&logs, Some(1), Some(0), 1), ["9000"]);
        assert_eq!(texts(&logs, Some(2), None, u32::MAX), vec!["€".repeat(LINE_BYTES_MAX / 3); 64]);
        assert_eq!(texts(&logs, Some(0), None, 9), ["quiet"]);
        (3..).take(BUFFERS_MAX - 2).for_each(|instance| logs.push(&assignment(instance), 5, 0, ""));
        assert_eq!((logs.buffers.len(), texts(&logs, Some(0), None, 9).len()), (BUFFERS_MAX, 0));
    }
}
