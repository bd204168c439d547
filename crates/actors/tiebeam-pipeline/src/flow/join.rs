use std::collections::HashMap;
use std::hash::Hash;

use super::fold::Fold;

/// Selects what a join emits for events without a partner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Join {
    /// Nothing.
    Inner,
    /// Those of the first flow, without a partner.
    Left,
    /// Those of the second flow, without a partner.
    Right,
    /// Those of both flows, without a partner.
    Full,
}

/// An event, tagged with the flow that it came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side<L, R> {
    /// An event of the first flow, which is the first half of a [`Pair`].
    Left(L),
    /// An event of the second flow, which is the second half of a [`Pair`].
    Right(R),
}

/// An event of the first flow and one of the second. One of them is missing if it has no partner.
pub type Pair<L, R> = (Option<L>, Option<R>);

/// The events of both flows, by key.
pub(super) struct Sides<K, L, R> {
    join: Join,
    events: HashMap<K, (Vec<L>, Vec<R>)>,
}

impl<K, L, R> Sides<K, L, R> {
    pub(super) fn new(join: Join) -> Self {
        Self { join, events: HashMap::new() }
    }
}

impl<K, L, R> Fold<(K, Side<L, R>)> for Sides<K, L, R>
where
    K: Hash + Eq + Send + 'static,
    L: Clone + Send + Sync + 'static,
    R: Clone + Send + Sync + 'static,
{
    type Event = Pair<L, R>;

    fn add(&mut self, (key, event): (K, Side<L, R>), emit: &mut impl FnMut(Self::Event)) {
        let (left, right) = self.events.entry(key).or_default();
        match event {
            Side::Left(event) => {
                for partner in &*right {
                    emit((Some(event.clone()), Some(partner.clone())));
                }
                left.push(event);
            }
            Side::Right(event) => {
                for partner in &*left {
                    emit((Some(partner.clone()), Some(event.clone())));
                }
                right.push(event);
            }
        }
    }

    fn finish(&mut self, emit: &mut impl FnMut(Self::Event)) {
        for (_, (left, right)) in self.events.drain() {
            if right.is_empty() && matches!(self.join, Join::Left | Join::Full) {
                for event in left {
                    emit((Some(event), None));
                }
            } else if left.is_empty() && matches!(self.join, Join::Right | Join::Full) {
                for event in right {
                    emit((None, Some(event)));
                }
            }
        }
    }
}
