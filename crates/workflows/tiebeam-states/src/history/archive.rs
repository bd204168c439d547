//! Keeps the history whose recorded events a checkpoint replaces.

use std::io::Read as _;

use flate2::Compression;
use flate2::read::{DeflateDecoder, DeflateEncoder};

use super::{CompensationEvent, HistoryEvent, HistoryKind, TaskEvent, TaskTarget};
use crate::definition::StateMachine;
use crate::encoding::{Decoder, Encoder, encoded_enum, encoded_struct};
use crate::limits::ARCHIVED_PAYLOAD_BYTES_MAX;
use crate::value::Value;

/// Stands for a payload that an archive doesn't keep.
pub(super) const OMITTED: &str = "(omitted when the journal was compacted)";

/// Events of a history without their large payloads.
#[derive(Debug, Default)]
pub struct HistoryArchive(Vec<HistoryEvent>);

impl HistoryArchive {
    /// Adds an event. Payloads above [`ARCHIVED_PAYLOAD_BYTES_MAX`] are omitted, except for the execution's input.
    pub fn push(&mut self, mut event: HistoryEvent) {
        match &mut event.kind {
            HistoryKind::StateEntered { input: payload, .. }
            | HistoryKind::Task {
                event:
                    TaskEvent::Scheduled { input: payload, .. }
                    | TaskEvent::Submitted { output: payload }
                    | TaskEvent::Succeeded { output: payload },
                ..
            } => omit_if_large(payload),
            HistoryKind::StateExited { output, assigned, .. } => {
                omit_if_large(output);
                assigned.values_mut().for_each(omit_if_large);
            }
            HistoryKind::Task { event: TaskEvent::Failed { cause: Some(cause), .. }, .. } => {
                *cause = cause[..cause.floor_char_boundary(ARCHIVED_PAYLOAD_BYTES_MAX)].into();
            }
            _ => {}
        }

        self.0.push(event);
    }

    /// Encodes the events of an execution of `machine`. Returns no bytes if there are none.
    #[must_use]
    pub fn encode(&self, machine: &StateMachine) -> Vec<u8> {
        let mut compressed = Vec::new();
        if !self.0.is_empty() {
            let mut encoder = Encoder::new(machine);
            encoder.put(&self.0);
            let plain = encoder.finish();
            let mut compressor = DeflateEncoder::new(plain.as_slice(), Compression::fast());
            compressor.read_to_end(&mut compressed).expect("reading from memory can't fail");
        }
        compressed
    }

    /// Returns the events in the result of [`HistoryArchive::encode`], or `None` if `bytes` are something else.
    #[must_use]
    pub fn decode(machine: &StateMachine, bytes: &[u8]) -> Option<Vec<HistoryEvent>> {
        let mut plain = Vec::new();
        DeflateDecoder::new(bytes).read_to_end(&mut plain).ok()?;
        Decoder::new(machine, &plain)?.take_last()
    }
}

fn omit_if_large(payload: &mut Value) {
    if payload.expanded_bytes() > ARCHIVED_PAYLOAD_BYTES_MAX {
        *payload = OMITTED.into();
    }
}

encoded_struct!(HistoryEvent: id, previous, at_ms, kind);
encoded_enum!(TaskTarget: 0 => Lambda, 1 => Activity, 2 => Service { resource_type, resource });
encoded_enum!(CompensationEvent:
    0 => Started { resource, input },
    1 => Succeeded { output },
    2 => Failed { error, cause },
);
encoded_enum!(TaskEvent:
    0 => Scheduled { resource, input, region, timeout_seconds, heartbeat_seconds, credentials },
    1 => Started { worker },
    2 => Submitted { output },
    3 => Succeeded { output },
    4 => Failed { error, cause },
    5 => TimedOut { error, cause },
);
encoded_enum!(HistoryKind:
    0 => ExecutionStarted { input, role_arn },
    1 => ExecutionSucceeded { output },
    2 => ExecutionFailed { error, cause },
    3 => ExecutionTimedOut,
    4 => ExecutionAborted { error, cause },
    5 => ExecutionRedriven { redrive_count },
    6 => StateEntered { state_type, name, input },
    7 => StateExited { state_type, name, output, assigned },
    8 => EvaluationFailed { state, error, cause, location },
    9 => MapStateStarted { length },
    10 => MapStateSucceeded,
    11 => MapStateFailed,
    12 => MapIterationStarted { name, index },
    13 => MapIterationSucceeded { name, index },
    14 => MapIterationFailed { name, index },
    15 => MapIterationAborted { name, index },
    16 => MapRunStarted { map_run_arn },
    17 => MapRunRedriven { map_run_arn, redrive_count },
    18 => MapRunSucceeded,
    19 => MapRunFailed { error, cause },
    20 => ParallelStateStarted,
    21 => ParallelStateSucceeded,
    22 => ParallelStateFailed,
    23 => Task { target, event },
    24 => Compensation { state, event },
    25 => StateAborted { state_type, name },
    26 => MapRunAborted { name },
);
