//! Tests the lattice laws for every type, on states that result from random histories.

use proptest::prelude::*;
use tiebeam_crdt::{Change, DotStore, VisibleReplicas};

use crate::subjects::{Flags, GCounters, Maps, PnCounters, Sets, Subject, replica};

const REPLICAS: u64 = 4;

/// A step of a history.
#[derive(Clone, Debug)]
enum Step {
    Mutate {
        at: u64,
        kind: u8,
        pick: u8,
    },
    /// Merges the whole state of one replica into another.
    Merge {
        from: u64,
        to: u64,
    },
    /// Merges an earlier delta.
    Deliver {
        delta: usize,
        to: u64,
    },
    Forget {
        at: u64,
        target: u64,
    },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let at = || 0..REPLICAS;
    let step = prop_oneof![
        12 => (at(), any::<u8>(), any::<u8>()).prop_map(|(at, kind, pick)| Step::Mutate { at, kind, pick }),
        3 => (at(), at()).prop_map(|(from, to)| Step::Merge { from, to }),
        6 => (any::<usize>(), at()).prop_map(|(delta, to)| Step::Deliver { delta, to }),
        // Node 0 is never forgotten, so that at least one replica can write.
        1 => (at(), 1..REPLICAS).prop_map(|(at, target)| Step::Forget { at, target }),
    ];
    prop::collection::vec(step, 1..40)
}

type Store<S> = DotStore<<S as Subject>::K, <S as Subject>::V>;

/// Plays a history. Returns the final states and all deltas.
fn play<S: Subject>(steps: &[Step]) -> (Vec<Store<S>>, Vec<Store<S>>) {
    let mut states: Vec<Store<S>> = (0..REPLICAS).map(|_| DotStore::new()).collect();
    let mut deltas: Vec<Store<S>> = Vec::new();
    for step in steps {
        let (at, delta) = match step {
            Step::Mutate { at, kind, pick } => {
                let delta = S::mutate(&states[*at as usize], replica(*at), *kind, *pick);
                deltas.push(delta.clone());
                (*at, delta)
            }
            Step::Merge { from, to } => (*to, states[*from as usize].clone()),
            Step::Deliver { .. } if deltas.is_empty() => continue,
            Step::Deliver { delta, to } => (*to, deltas[delta % deltas.len()].clone()),
            Step::Forget { at, target } => {
                let delta = states[*at as usize].forget(replica(*target));
                deltas.push(delta.clone());
                (*at, delta)
            }
        };
        states[at as usize].merge(&delta);
        states[at as usize].check();
    }
    (states, deltas)
}

fn merged<K: Ord + Clone, V: tiebeam_crdt::Value>(a: &DotStore<K, V>, b: &DotStore<K, V>) -> DotStore<K, V> {
    let mut merged = a.clone();
    merged.merge(b);
    merged
}

/// Merging is commutative, associative and idempotent.
fn lattice<S: Subject>(steps: &[Step]) -> Result<(), TestCaseError> {
    let (states, deltas) = play::<S>(steps);
    let all: Vec<&Store<S>> = states.iter().chain(deltas.iter().take(4)).collect();
    for a in &all {
        prop_assert_eq!(&merged(a, a), *a, "idempotent");
        prop_assert!(a.leq(a));
        for b in &all {
            let both = merged(a, b);
            both.check();
            prop_assert_eq!(&both, &merged(b, a), "commutative");
            prop_assert!(a.leq(&both) && b.leq(&both), "upper bound");
            prop_assert_eq!(a.leq(b), both == **b, "leq is the order of merge");
            prop_assert_eq!(a.digest() == b.digest(), a == b, "digests tell states apart");
            for c in all.iter().take(3) {
                prop_assert_eq!(merged(&both, c), merged(a, &merged(b, c)), "associative");
            }
        }
    }
    Ok(())
}

/// Merging deltas has the same effect as merging states.
fn deltas_equal_states<S: Subject>(steps: &[Step], order: &[usize]) -> Result<(), TestCaseError> {
    let (states, deltas) = play::<S>(steps);
    let whole = states.iter().fold(DotStore::new(), |all, state| merged(&all, state));
    let mut from_deltas: Store<S> = DotStore::new();
    if !deltas.is_empty() {
        // Merge the deltas in any order with duplicates and a few whole states, then the missing ones.
        for pick in order {
            from_deltas.merge(&deltas[pick % deltas.len()]);
            if pick % 7 == 0 {
                from_deltas.merge(&states[pick % states.len()]);
            }
        }
    }
    deltas.iter().rev().for_each(|delta| drop(from_deltas.merge(delta)));
    prop_assert_eq!(&from_deltas, &whole);
    // Merging deltas before they are sent has the same effect.
    let joined = deltas.iter().fold(DotStore::new(), |all, delta| merged(&all, delta));
    prop_assert_eq!(&merged(&DotStore::new(), &joined), &whole);
    Ok(())
}

/// The reported changes are exactly the difference between the visible entries before and after.
fn changes_are_the_difference<S: Subject>(steps: &[Step], seen: &[u64]) -> Result<(), TestCaseError> {
    let (states, _) = play::<S>(steps);
    let visible = VisibleReplicas::only(seen.iter().map(|node| replica(*node)));
    let read = |state: &Store<S>, visible: &VisibleReplicas| -> Vec<(S::K, S::V)> {
        state.iter_visible(visible).map(|(key, value)| (key.clone(), value.clone())).collect()
    };
    for (a, b) in states.iter().zip(&states[1..]) {
        let mut state = a.clone();
        let changes = state.merge_reporting_visible(b, &visible);
        prop_assert_eq!(apply_changes(read(a, &visible), &changes), read(&state, &visible));
        for node in 0..REPLICAS {
            let up = visible.with(replica(node));
            let down = visible.without(replica(node));
            let changes = a.changes_when_up(replica(node), &visible);
            prop_assert_eq!(apply_changes(read(a, &visible), &changes), read(a, &up));
            let changes = a.changes_when_down(replica(node), &visible);
            prop_assert_eq!(apply_changes(read(a, &visible), &changes), read(a, &down));
        }
    }
    Ok(())
}

/// Applies changes to the entries, and asserts that each change reports the correct previous value.
fn apply_changes<K: Ord + Clone + std::fmt::Debug, V: Clone + PartialEq + std::fmt::Debug>(
    read: Vec<(K, V)>,
    changes: &[Change<K, V>],
) -> Vec<(K, V)> {
    let mut read: std::collections::BTreeMap<K, V> = read.into_iter().collect();
    assert!(changes.is_sorted_by(|a, b| a.key < b.key), "in order of keys, each once");
    for change in changes {
        assert_ne!(change.before, change.after);
        let before = match &change.after {
            Some(after) => read.insert(change.key.clone(), after.clone()),
            None => read.remove(&change.key),
        };
        assert_eq!(before, change.before);
    }
    read.into_iter().collect()
}

/// Merging all chunks has the same effect as merging the state, even if chunks are lost, duplicated or reordered.
fn chunks_equal_the_merge<S: Subject>(steps: &[Step], dots_max: usize, order: &[usize]) -> Result<(), TestCaseError> {
    let (states, _) = play::<S>(steps);
    for (a, b) in states.iter().zip(&states[1..]) {
        let mut chunks = Vec::new();
        let mut after = None;
        loop {
            let chunk = a.chunk(b.context(), after, dots_max);
            after = chunk.next;
            chunks.push(chunk);
            if after.is_none() {
                break;
            }
            prop_assert!(chunks.len() <= a.value_count() + 1, "each chunk covers at least one dot");
        }
        let whole = merged(b, a);
        let mut state = b.clone();
        for pick in order {
            let chunk = &chunks[pick % chunks.len()];
            prop_assert!(state.merge_chunk(chunk, &VisibleReplicas::All).is_ok());
            state.check();
            prop_assert!(state.leq(&whole), "a part does no more than the whole");
        }
        for chunk in chunks.iter().rev() {
            prop_assert!(state.merge_chunk(chunk, &VisibleReplicas::All).is_ok());
        }
        prop_assert_eq!(&state, &whole);
    }
    Ok(())
}

macro_rules! for_each_type {
    ($($name:ident: $subject:ty),*) => {$(
        mod $name {
            use super::*;

            proptest! {
                #[test]
                fn merge_is_a_lattice(steps in steps()) {
                    lattice::<$subject>(&steps)?;
                }

                #[test]
                fn deltas_in_any_order_equal_states(
                    steps in steps(),
                    order in prop::collection::vec(any::<usize>(), 0..40),
                ) {
                    deltas_equal_states::<$subject>(&steps, &order)?;
                }

                #[test]
                fn changes_are_what_watchers_see(
                    steps in steps(),
                    seen in prop::collection::vec(0..REPLICAS, 0..3),
                ) {
                    changes_are_the_difference::<$subject>(&steps, &seen)?;
                }

                #[test]
                fn chunks_in_any_order_equal_the_merge(
                    steps in steps(),
                    dots_max in 1..4_usize,
                    order in prop::collection::vec(any::<usize>(), 0..8),
                ) {
                    chunks_equal_the_merge::<$subject>(&steps, dots_max, &order)?;
                }
            }
        }
    )*};
}

for_each_type! { aw_set: Sets, lww_map: Maps, g_counter: GCounters, pn_counter: PnCounters, ew_flag: Flags }
