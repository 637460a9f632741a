//! A linearizability checker for the clients' histories.
//!
//! A [`Call`] has a start and, if its client got a response, an end. A history is linearizable if each call can be
//! assigned one moment between the two so that a sequential [`Model`], called in the order of these moments, gives the
//! same responses. A call without an end (the connection broke, the outcome is unknown) may have happened at any moment
//! after its start, or never.
//!
//! The search is that of Wing and Gong ("Testing and verifying concurrent objects", 1993): take as the next any call
//! that began before every end that is still open, and backtrack on failure. Visited pairs of call set and state are
//! memoized, as in Lowe ("Testing for linearizability", 2017) and the Porcupine checker: without that the search is
//! infeasible, with it histories of some hundred calls are fast if few calls overlap. Histories of independent keys are
//! checked separately.
//!
//! [`servers`] applies it to the API's servers; [`quota`] checks bounds on a project's count without a search.

pub mod quota;
pub mod servers;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::hash::Hash;

/// A sequential specification.
pub trait Model {
    /// Its state.
    type State: Clone + Eq + Hash;
    /// A request.
    type Op;
    /// A response.
    type Ret;

    /// Its state before the first call.
    fn start(&self) -> Self::State;

    /// Its state after `op` if it can answer `ret` in `state`; `ret` is `None` if the response is unknown.
    fn step(&self, state: &Self::State, op: &Self::Op, ret: Option<&Self::Ret>) -> Option<Self::State>;
}

/// One call, as its client saw it.
#[derive(Clone, Debug)]
pub struct Call<O, R> {
    /// The calling client.
    pub client: usize,
    /// The request.
    pub op: O,
    /// The start time.
    pub begun: u64,
    /// The end time and the response; `None`: it was never answered.
    pub ended: Option<(u64, R)>,
}

/// Why a history is not linearizable: the longest valid order of calls. The other calls cannot follow it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotLinearizable {
    /// Indexes of calls.
    pub explained: Vec<usize>,
}

/// Checks one history.
///
/// # Errors
/// If there is no order of the calls in which `model` gives these answers.
pub fn check<M: Model>(model: &M, history: &[Call<M::Op, M::Ret>]) -> Result<(), NotLinearizable> {
    let mut open = EventList::new(history);
    let mut taken = Bits::new(history.len());
    let mut tried: HashSet<(Bits, M::State)> = HashSet::new();
    let mut path: Vec<(usize, M::State)> = Vec::new();
    let mut longest: Vec<usize> = Vec::new();
    let mut state = model.start();
    let mut at = open.first();
    // At the end of the list no call that has an end is left.
    while let Some(event) = at {
        let number = event / 2;
        if event % 2 == 0 {
            let call = &history[number];
            if let Some(after) = model.step(&state, &call.op, call.ended.as_ref().map(|(_, ret)| ret)) {
                taken.set(number, true);
                if tried.insert((taken.clone(), after.clone())) {
                    path.push((number, std::mem::replace(&mut state, after)));
                    open.take(number);
                    at = open.first();
                    continue;
                }
                taken.set(number, false);
            }
            at = open.after(event);
        } else {
            // This call ended before any remaining one begins, and could not be taken: backtrack.
            if path.len() >= longest.len() {
                longest = path.iter().map(|(number, _)| *number).collect();
            }
            let Some((last, before)) = path.pop() else { return Err(NotLinearizable { explained: longest }) };
            state = before;
            taken.set(last, false);
            open.put_back(last);
            at = open.after(2 * last);
        }
    }
    Ok(())
}

/// A set of calls.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Bits(Vec<u64>);

impl Bits {
    fn new(length: usize) -> Bits {
        Bits(vec![0; length.div_ceil(64)])
    }

    fn set(&mut self, index: usize, to: bool) {
        let mask = 1 << (index % 64);
        if to {
            self.0[index / 64] |= mask;
        } else {
            self.0[index / 64] &= !mask;
        }
    }
}

/// The starts and ends of the calls not yet taken, by time, in a linked list with constant-time removal and
/// reinsertion. Event `2n` is the start of call `n`, event `2n + 1` its end.
struct EventList {
    next: Vec<usize>,
    previous: Vec<usize>,
    has_end: Vec<bool>,
}

impl EventList {
    fn new<O, R>(history: &[Call<O, R>]) -> EventList {
        let begins = history.iter().enumerate().map(|(number, call)| (call.begun, 2 * number));
        let ends = history.iter().enumerate().filter_map(|(number, call)| {
            let (when, _) = call.ended.as_ref()?;
            Some((*when, 2 * number + 1))
        });
        let mut events: Vec<(u64, usize)> = begins.chain(ends).collect();
        // A call that starts at the moment when another ends overlaps with it.
        events.sort_by_key(|(when, event)| (*when, event % 2, *event));
        let edge = 2 * history.len();
        let mut open = EventList {
            next: vec![edge; edge + 1],
            previous: vec![edge; edge + 1],
            has_end: history.iter().map(|call| call.ended.is_some()).collect(),
        };
        let mut last = edge;
        for (_, event) in events {
            (open.next[last], open.previous[event]) = (event, last);
            last = event;
        }
        (open.next[last], open.previous[edge]) = (edge, last);
        open
    }

    fn edge(&self) -> usize {
        self.next.len() - 1
    }

    fn first(&self) -> Option<usize> {
        self.after(self.edge())
    }

    fn after(&self, event: usize) -> Option<usize> {
        Some(self.next[event]).filter(|next| *next != self.edge())
    }

    fn take(&mut self, number: usize) {
        self.unlink(2 * number);
        if self.has_end[number] {
            self.unlink(2 * number + 1);
        }
    }

    /// Must be called in the reverse order of removal: only then are an event's remembered neighbours still adjacent.
    fn put_back(&mut self, number: usize) {
        if self.has_end[number] {
            self.link(2 * number + 1);
        }
        self.link(2 * number);
    }

    fn unlink(&mut self, event: usize) {
        let (previous, next) = (self.previous[event], self.next[event]);
        (self.next[previous], self.previous[next]) = (next, previous);
    }

    fn link(&mut self, event: usize) {
        let (previous, next) = (self.previous[event], self.next[event]);
        (self.next[previous], self.previous[next]) = (event, event);
    }
}
