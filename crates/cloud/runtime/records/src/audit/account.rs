//! Accounts, their entries, and audit findings.

use std::collections::BTreeMap;

use coordinator::OperationId;
use store::Key;

/// The maximum number of operations and consumers that a one-line finding names.
const NAMED_MAX: usize = 8;

/// The holder of a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// An operation has claimed it.
    Operation(OperationId),
    /// It is allocated to this consumer.
    Consumer(String),
}

impl std::fmt::Display for Holder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Holder::Operation(operation) => write!(f, "the operation {operation}"),
            Holder::Consumer(consumer) => write!(f, "the {consumer}"),
        }
    }
}

/// One entry of an account: a holder, an amount, and the record behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Posting {
    /// The holder.
    pub holder: Holder,
    /// The amount.
    pub amount: u64,
    /// The record.
    pub record: Key,
}

impl std::fmt::Display for Posting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} holds {} by {}", self.holder, self.amount, self.record)
    }
}

/// The account of one limited resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The counter; for a unique resource, the key of its claim.
    pub key: Key,
    /// The counter's value; for a unique resource, 1 if it is claimed.
    pub count: u64,
    /// The hard limit on the total, if there is one.
    pub capacity: Option<u64>,
    /// The holders and their amounts.
    pub entries: Vec<Posting>,
}

impl Account {
    /// The sum of its entries.
    pub fn sum(&self) -> u64 {
        self.entries.iter().fold(0, |sum, entry| sum.saturating_add(entry.amount))
    }

    pub(crate) fn imbalance(&self) -> Option<Finding> {
        let sum = self.sum();
        let (kind, text) = if self.count != sum {
            (FindingKind::Unbalanced, format!("the store says {}, and its entries come to {sum}", self.count))
        } else {
            let capacity = self.capacity.filter(|capacity| self.count > *capacity)?;
            (FindingKind::Overused, format!("{} are held of {capacity}", self.count))
        };
        let behind = self.entries.iter().filter(|entry| entry.amount > 0).map(Posting::to_string).collect();
        Some(Finding { kind, about: self.key.to_string(), text, behind })
    }
}

/// The kind of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingKind {
    /// An account whose counter is not the sum of its entries.
    Unbalanced,
    /// Usage exceeds capacity.
    Overused,
    /// The holder of a resource does not exist, or does not refer to it.
    NoHolder,
    /// A consumer lacks a resource that it must hold.
    NotHeld,
    /// A counter of unknown purpose.
    Unexplained,
    /// A record that cannot be read.
    Damaged,
    /// A resource on a node that is not placed there.
    Leftover,
    /// A resource that is placed on a node but absent from it.
    Missing,
    /// An image, a backup or a volume whose data cannot be read.
    NoContent,
}

impl FindingKind {
    /// Its name in text and JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            FindingKind::Unbalanced => "unbalanced",
            FindingKind::Overused => "overused",
            FindingKind::NoHolder => "no holder",
            FindingKind::NotHeld => "not held",
            FindingKind::Unexplained => "unexplained",
            FindingKind::Damaged => "damaged",
            FindingKind::Leftover => "leftover",
            FindingKind::Missing => "missing",
            FindingKind::NoContent => "no content",
        }
    }

    /// The suggested next step for an operator.
    pub const fn next(self) -> &'static str {
        match self {
            FindingKind::Unbalanced | FindingKind::NotHeld | FindingKind::Unexplained => {
                "normal operation cannot cause this: keep a copy of the store, and report a defect with this \
                 finding"
            }
            FindingKind::Overused => {
                "migrate or delete servers there, or restore the capacity that the node had when they were placed"
            }
            FindingKind::NoHolder => {
                "look for the operation or server with `mainstay trace`; keep a copy of the store, and report \
                 a defect"
            }
            FindingKind::Damaged => "keep a copy of the store; if a newer release has written it, run that one",
            FindingKind::Leftover => {
                "it is not removed automatically: find its owner with `mainstay node list` before removing it \
                 by hand"
            }
            FindingKind::Missing => {
                "restore its files and restart the node's agent; `mainstay status` then names what remains lost"
            }
            FindingKind::NoContent => {
                "start its host, or restore the files from a copy; otherwise restore it from a backup, or delete it"
            }
        }
    }
}

/// An inconsistency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Its kind.
    pub kind: FindingKind,
    /// The account, record or guest.
    pub about: String,
    /// A description of the problem.
    pub text: String,
    /// The operations and consumers involved.
    pub behind: Vec<String>,
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}: {}", self.kind.name(), self.about, self.text)?;
        match self.behind.len().saturating_sub(NAMED_MAX) {
            0 if self.behind.is_empty() => Ok(()),
            0 => write!(f, " ({})", self.behind.join("; ")),
            more => write!(f, " ({}; and {more} more)", self.behind[..NAMED_MAX].join("; ")),
        }
    }
}

/// The accounts under construction, and the findings so far.
pub(crate) struct Ledger {
    pub(crate) accounts: BTreeMap<Key, Account>,
    pub(crate) findings: Vec<Finding>,
}

impl Ledger {
    /// Posts to the account of `key` that `holder` holds `amount`, according to `record`.
    pub(crate) fn post(&mut self, key: Key, holder: Holder, amount: u64, record: Key) -> &mut Account {
        let account = self.accounts.entry(key).or_insert_with_key(|key| Account::empty(key.clone()));
        account.entries.push(Posting { holder, amount, record });
        account
    }

    pub(crate) fn report(
        &mut self,
        kind: FindingKind,
        about: impl std::fmt::Display,
        text: String,
        behind: Vec<String>,
    ) {
        self.findings.push(Finding { kind, about: about.to_string(), text, behind });
    }
}

impl Account {
    pub(crate) fn empty(key: Key) -> Account {
        Account { key, count: 0, capacity: None, entries: Vec::new() }
    }
}
