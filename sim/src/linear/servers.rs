//! The consistency that the API guarantees for one server across all clients.
//!
//! An accepted server exists for every client from then on, until a deletion is accepted (or may have been). Then it is
//! shown as being deleted until it is gone, and it never comes back. Its description is a register: every read returns
//! the last write. Background changes by a node are not calls and are not checked; nor is the duration of a deletion.

use std::collections::BTreeMap;

use super::{Call, Model, check};

/// A client's request about a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Create it.
    Create,
    /// Delete it.
    Delete,
    /// Set its description.
    Describe(String),
    /// Read it.
    Show,
    /// Any other request that requires the server to exist.
    Other(&'static str),
}

impl Op {
    /// The request's name.
    pub fn name(&self) -> &'static str {
        match self {
            Op::Create => "create",
            Op::Delete => "delete",
            Op::Describe(_) => "describe",
            Op::Show => "look",
            Op::Other(name) => name,
        }
    }
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ret {
    /// It was accepted, or refused for a reason that implies that the server exists.
    Exists,
    /// The result of a read.
    Shown {
        /// Its description.
        description: Option<String>,
        /// Whether it is being deleted.
        deleting: bool,
    },
    /// There is no such server.
    Missing,
}

/// A server as the API shows it.
struct ServerModel;

#[derive(Clone, PartialEq, Eq, Hash)]
enum State {
    NotYet,
    Exists { description: Option<String>, deleting: bool },
    Gone,
}

impl Model for ServerModel {
    type State = State;
    type Op = Op;
    type Ret = Ret;

    fn start(&self) -> State {
        State::NotYet
    }

    fn step(&self, state: &State, op: &Op, ret: Option<&Ret>) -> Option<State> {
        match (state, ret) {
            (State::NotYet, _) if *op == Op::Create => Some(State::Exists { description: None, deleting: false }),
            (State::NotYet, Some(Ret::Missing)) => Some(State::NotYet),
            // No call marks the end of a deletion: the first client that does not find the server does.
            (State::Exists { deleting: true, .. } | State::Gone, Some(Ret::Missing)) => Some(State::Gone),
            (State::Exists { description, deleting }, Some(Ret::Shown { description: shown, deleting: going })) => {
                (description == shown && deleting == going).then(|| state.clone())
            }
            (State::Exists { description, deleting }, Some(Ret::Exists) | None) => match op {
                Op::Create => None,
                Op::Delete => Some(State::Exists { description: description.clone(), deleting: true }),
                Op::Describe(text) => Some(State::Exists { description: Some(text.clone()), deleting: *deleting }),
                Op::Show | Op::Other(_) => Some(state.clone()),
            },
            (State::Exists { deleting: false, .. }, Some(Ret::Missing))
            | (State::NotYet | State::Gone, Some(Ret::Exists | Ret::Shown { .. }) | None) => None,
        }
    }
}

/// Calls by server.
#[derive(Debug, Default)]
pub struct Histories {
    servers: BTreeMap<String, Vec<Call<Op, Ret>>>,
}

impl Histories {
    /// Records a call about the server with this name.
    pub fn note(&mut self, server: &str, call: Call<Op, Ret>) {
        self.servers.entry(server.to_owned()).or_default().push(call);
    }

    /// The number of recorded calls.
    pub fn len(&self) -> usize {
        self.servers.values().map(Vec::len).sum()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.servers.is_empty()
    }

    /// The violations; each names its server and shows its clients' history.
    pub fn complaints(&self) -> Vec<String> {
        let wrong = self.servers.iter().filter_map(|(name, calls)| {
            let unexplained = check(&ServerModel, calls).err()?;
            Some(format!(
                "{name} was not one server to all: no order explains\n{}",
                table(calls, &unexplained.explained)
            ))
        });
        wrong.collect()
    }
}

/// The calls by start time, in aligned lines, with a mark at those that no order explains together with the others.
fn table(calls: &[Call<Op, Ret>], explained: &[usize]) -> String {
    let mut order: Vec<usize> = (0..calls.len()).collect();
    order.sort_by_key(|number| calls[*number].begun);
    let seconds = |nanos: u64| format!("{}.{:06}", nanos / 1_000_000_000, nanos / 1000 % 1_000_000);
    let lines = order.into_iter().map(|number| {
        let call = &calls[number];
        let mark = if explained.contains(&number) || call.ended.is_none() { ' ' } else { '!' };
        let asked = match &call.op {
            Op::Describe(text) => format!("describe {text}"),
            Op::Create | Op::Delete | Op::Show | Op::Other(_) => call.op.name().to_owned(),
        };
        let (end, response) = match &call.ended {
            None => (String::new(), "unknown".to_owned()),
            Some((when, Ret::Exists)) => (seconds(*when), "there".to_owned()),
            Some((when, Ret::Missing)) => (seconds(*when), "missing".to_owned()),
            Some((when, Ret::Shown { description, deleting })) => {
                let going = if *deleting { ", being deleted" } else { "" };
                (seconds(*when), format!("shown as {}{going}", description.as_deref().unwrap_or("-")))
            }
        };
        format!("    {mark} {:>13} {end:>13}  client{}  {asked:<22}  {response}", seconds(call.begun), call.client)
    });
    lines.collect::<Vec<_>>().join("\n")
}
