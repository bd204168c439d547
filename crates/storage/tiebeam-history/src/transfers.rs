//! Checks transfers between accounts: each happens at most once and completely, and the events explain all balances.

use std::collections::BTreeMap;

/// A transfer that a client has asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The account that pays.
    pub from: String,
    /// The account that receives.
    pub to: String,
    /// The amount, above 0.
    pub cents: i64,
    /// Whether it was acknowledged or refused; `None` without an answer.
    pub is_done: Option<bool>,
}

/// An event that a projection has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Booking {
    /// The account whose balance the event has changed.
    pub account: String,
    /// The number of the event in the account's history, from 1.
    pub number: u64,
    /// The id of the transfer.
    pub transfer: u64,
    /// The change of the balance.
    pub cents: i64,
}

/// Returns what is wrong after all work has ended. `changes` says for each account how far its stored balance is from
/// the first one.
#[must_use]
pub fn check(
    transfers: &BTreeMap<u64, Transfer>,
    bookings: &[Booking],
    changes: &BTreeMap<String, i64>,
) -> Vec<String> {
    let mut violations = Vec::new();
    let total: i64 = changes.values().sum();
    if total != 0 {
        violations.push(format!("the total has changed by {total}"));
    }

    let mut projected: BTreeMap<&str, (u64, i64)> = BTreeMap::new();
    let mut booked: BTreeMap<u64, Vec<(i64, &str)>> = BTreeMap::new();
    for Booking { account, number, transfer, cents } in bookings {
        let (last, sum) = projected.entry(account).or_default();
        if *number != *last + 1 {
            violations.push(format!("event {number} of account {account} follows event {last}"));
        }
        *last = *number;
        *sum += cents;
        booked.entry(*transfer).or_default().push((*cents, account));
    }

    for (id, Transfer { from, to, cents, is_done }) in transfers {
        let mut found = booked.remove(id).unwrap_or_default();
        found.sort_unstable();
        let is_whole = found == [(-cents, &**from), (*cents, &**to)];
        let is_absent = found.is_empty();
        let is_consistent = match is_done {
            Some(true) => is_whole,
            Some(false) => is_absent,
            None => is_whole || is_absent,
        };
        if !is_consistent {
            violations.push(format!("transfer {id} with the answer {is_done:?} has the bookings {found:?}"));
        }
    }
    violations.extend(booked.keys().map(|id| format!("transfer {id} is booked, but nobody has asked for it")));

    for (account, change) in changes {
        let sum = projected.remove(&**account).map_or(0, |(_, sum)| sum);
        if sum != *change {
            violations.push(format!("account {account} has changed by {change}, but its events by {sum}"));
        }
    }
    violations.extend(projected.keys().map(|account| format!("account {account} has events, but no state")));
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(is_done: Option<bool>, bookings: &[(&str, u64, i64)], changes: [i64; 2]) -> usize {
        let transfer = Transfer { from: "a".into(), to: "b".into(), cents: 5, is_done };
        let book =
            |&(account, number, cents): &(&str, _, _)| Booking { account: account.into(), number, transfer: 1, cents };
        let changes = ["a", "b"].map(str::to_owned).into_iter().zip(changes).collect();
        check(&[(1, transfer)].into(), &bookings.iter().map(book).collect::<Vec<_>>(), &changes).len()
    }

    #[test]
    fn only_whole_transfers_that_fit_their_answers_pass() {
        let whole = [("a", 1, -5), ("b", 1, 5)];
        let twice = [("a", 1, -5), ("b", 1, 5), ("a", 2, -5), ("b", 2, 5)];
        assert_eq!([Some(true), None, Some(false)].map(|answer| violations(answer, &whole, [-5, 5])), [0, 0, 1]);
        assert_eq!([Some(true), None, Some(false)].map(|answer| violations(answer, &[], [0, 0])), [1, 0, 0]);
        assert_eq!(violations(None, &whole[..1], [-5, 0]), 2);
        assert_eq!(violations(Some(true), &twice, [-10, 10]), 1);
        assert_eq!(violations(Some(true), &whole, [-4, 4]), 2);
        assert_eq!(violations(Some(true), &[("a", 1, -5), ("b", 2, 5)], [-5, 5]), 1);
    }
}
