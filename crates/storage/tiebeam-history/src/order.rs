use crate::Timed;

/// A call or a return, with the index of its operation in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Call(usize),
    Return(usize),
}

impl Event {
    pub(crate) const fn operation(self) -> usize {
        let (Self::Call(operation) | Self::Return(operation)) = self;
        operation
    }
}

/// A linked list of calls and returns in order of time. The two events of an operation can be unlinked, and relinked in
/// the reverse order.
#[derive(Debug)]
pub(crate) struct Order {
    events: Vec<Event>,
    /// The position of each operation's return in `events`.
    returns: Vec<usize>,
    /// The neighbours of each event. Indexes are shifted by one: 0 is the sentinel before the first and after the last
    /// event.
    next: Vec<usize>,
    previous: Vec<usize>,
}

impl Order {
    pub(crate) fn new<O>(history: &[Timed<O>]) -> Self {
        let calls = history.iter().enumerate().map(|(i, timed)| ((timed.called, 0), Event::Call(i)));
        // Missing returns sort last. At equal times calls come first, because such operations may have overlapped.
        let returned = |timed: &Timed<O>| timed.returned.map_or((u64::MAX, 2), |at| (at.max(timed.called), 1));
        let returns = history.iter().enumerate().map(|(i, timed)| (returned(timed), Event::Return(i)));
        let mut events: Vec<_> = calls.chain(returns).collect();
        events.sort_by_key(|(at, _)| *at);
        let events: Vec<Event> = events.into_iter().map(|(_, event)| event).collect();
        let mut returns = vec![0; history.len()];
        for (at, event) in events.iter().enumerate() {
            if let Event::Return(operation) = event {
                returns[*operation] = at;
            }
        }
        let count = events.len() + 1;
        let next = (0..count).map(|at| (at + 1) % count).collect();
        let previous = (0..count).map(|at| (at + count - 1) % count).collect();
        Self { events, returns, next, previous }
    }

    pub(crate) fn first(&self) -> Option<usize> {
        self.next[0].checked_sub(1)
    }

    pub(crate) fn after(&self, at: usize) -> Option<usize> {
        self.next[at + 1].checked_sub(1)
    }

    pub(crate) fn event(&self, at: usize) -> Event {
        self.events[at]
    }

    /// Removes a call and its return from the list.
    pub(crate) fn unlink(&mut self, call: usize) {
        for at in [call, self.returns[self.events[call].operation()]] {
            let previous = self.previous[at + 1];
            let next = self.next[at + 1];
            self.next[previous] = next;
            self.previous[next] = previous;
        }
    }

    /// Restores the call and the return that were removed last.
    pub(crate) fn relink(&mut self, call: usize) {
        for at in [self.returns[self.events[call].operation()], call] {
            let previous = self.previous[at + 1];
            let next = self.next[at + 1];
            self.next[previous] = at + 1;
            self.previous[next] = at + 1;
        }
    }
}
