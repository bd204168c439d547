//! Derives the condition of an instance from the results of its checks. Does no IO.

use serde::{Deserialize, Serialize};

/// The condition of an instance, from best to worst. The order is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Condition {
    /// All checks succeed. Only such an instance is called.
    Passing,
    /// At least one check reports a warning, and none is critical.
    Warning,
    /// At least one check reports that the instance doesn't serve, or hasn't run yet.
    Critical,
}

/// Describes the condition of an instance, its reason, and since when it lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The worst condition among the instance's checks. Only passing instances are called.
    pub condition: Condition,
    /// The message of the worst check when the condition changed. Empty if the instance passes.
    pub reason: String,
    /// When the condition changed: milliseconds since 1970 by the wall clock of the instance's node. For people.
    pub since_ms: i64,
}

/// The result of one run of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult {
    /// The instance is healthy.
    Passing,
    /// The instance has a problem, which the text describes.
    Warning(String),
    /// The instance doesn't serve; the text says why.
    Critical(String),
}

impl CheckResult {
    fn condition(&self) -> Condition {
        match self {
            Self::Passing => Condition::Passing,
            Self::Warning(_) => Condition::Warning,
            Self::Critical(_) => Condition::Critical,
        }
    }

    fn into_reason(self) -> String {
        let (Self::Warning(mut reason) | Self::Critical(mut reason)) = self else { return String::new() };
        let mut end = reason.len().min(REASON_BYTES_MAX);
        while !reason.is_char_boundary(end) {
            end -= 1;
        }
        reason.truncate(end);
        reason
    }
}

/// The maximum size of a reason in bytes; longer text is truncated. Reasons are replicated to all nodes.
pub const REASON_BYTES_MAX: usize = 128;

/// The state of one check. Several results in a row are needed to change its condition.
#[derive(Clone, Debug)]
pub(crate) struct CheckState {
    rise: u32,
    fall: u32,
    condition: Condition,
    reason: String,
    /// How many results in a row contradicted `condition`.
    contrary_results: u32,
}

impl CheckState {
    /// Creates a check state that is critical, so that an unchecked instance isn't called.
    pub(crate) fn new(rise: u32, fall: u32) -> Self {
        let reason = "not checked yet".to_owned();
        Self { rise: rise.max(1), fall: fall.max(1), condition: Condition::Critical, reason, contrary_results: 0 }
    }

    /// Creates a check state that passes, for an instance that passed until now and only has a new description.
    pub(crate) fn assume_passing(rise: u32, fall: u32) -> Self {
        Self { condition: Condition::Passing, reason: String::new(), ..Self::new(rise, fall) }
    }

    /// Records a result.
    pub(crate) fn record(&mut self, result: CheckResult) {
        let found = result.condition();
        let is_passing = found == Condition::Passing;
        let was_passing = self.condition == Condition::Passing;
        if is_passing == was_passing {
            self.contrary_results = 0;
            // A change between warning and critical takes effect at once.
            if !is_passing {
                self.condition = found;
                self.reason = result.into_reason();
            }
            return;
        }

        self.contrary_results += 1;
        let needed = if is_passing { self.rise } else { self.fall };
        if self.contrary_results >= needed {
            self.contrary_results = 0;
            self.condition = found;
            self.reason = result.into_reason();
        }
    }
}

/// Returns the worst condition, and the reason of the first check that has it. Passing if there are no checks.
pub(crate) fn worst(check_states: &[CheckState]) -> (Condition, &str) {
    let worst = check_states.iter().rev().max_by_key(|check_state| check_state.condition);
    worst.map_or((Condition::Passing, ""), |check_state| (check_state.condition, &check_state.reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records the results in `letters` (`p`, `w` or `c`) and returns the condition after each.
    fn conditions_after(rise: u32, fall: u32, letters: &str) -> String {
        let mut check_state = CheckState::new(rise, fall);
        let record = |letter| {
            check_state.record(match letter {
                'p' => CheckResult::Passing,
                'w' => CheckResult::Warning("slow".to_owned()),
                _ => CheckResult::Critical("gone".to_owned()),
            });
            match check_state.condition {
                Condition::Passing => 'p',
                Condition::Warning => 'w',
                Condition::Critical => 'c',
            }
        };
        letters.chars().map(record).collect()
    }

    #[test]
    fn condition_changes_after_the_threshold_of_consecutive_results() {
        assert_eq!(conditions_after(1, 1, "pcpc"), "pcpc");
        // The success in between resets the count.
        assert_eq!(conditions_after(2, 3, "ppccpcccp"), "cppppppcc");
        assert_eq!(conditions_after(2, 3, "pcppccc"), "cccpppc");
    }

    #[test]
    fn updated_instance_passes_until_its_checks_fail() {
        let mut check_state = CheckState::assume_passing(1, 2);
        let mut after = || {
            check_state.record(CheckResult::Warning("slow".to_owned()));
            check_state.condition
        };
        assert_eq!([after(), after()], [Condition::Passing, Condition::Warning]);
    }

    #[test]
    fn change_between_warning_and_critical_takes_effect_at_once() {
        assert_eq!(conditions_after(1, 3, "wcwpwww"), "wcwpppw");
    }

    /// Without a limit, a whole HTML page could be replicated to all nodes as a reason.
    #[test]
    fn reason_is_cut_between_characters() {
        let mut check_state = CheckState::new(1, 1);
        check_state.record(CheckResult::Critical("ä".repeat(100)));
        assert_eq!(worst(&[check_state]), (Condition::Critical, &*"ä".repeat(64)));
    }

    #[test]
    fn first_of_the_worst_checks_determines_the_reason() {
        assert_eq!(worst(&[]), (Condition::Passing, ""));
        let state_after = |result| {
            let mut check_state = CheckState::new(1, 1);
            check_state.record(result);
            check_state
        };
        let of = |text: &str| text.to_owned();
        let passing = state_after(CheckResult::Passing);
        let slow = state_after(CheckResult::Warning(of("slow")));
        let gone = state_after(CheckResult::Critical(of("gone")));
        let lost = state_after(CheckResult::Critical(of("lost")));
        assert_eq!(worst(&[passing.clone(), slow.clone()]), (Condition::Warning, "slow"));
        assert_eq!(worst(&[slow, gone, lost, passing]), (Condition::Critical, "gone"));
    }
}
