//! The reasons to refuse an operation or a command, and their reporting.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pki::Identity;
use telemetry::metrics::{Counter, Metrics, table};
use world::{Mono, World};

use crate::scheme::VerifyError;

/// How long `mainstay status` shows a refusal.
const SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);
/// The maximum length of a description, which quotes untrusted text.
const DESCRIPTION_CHARS_MAX: usize = 200;

/// Why an operation or a command is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It has no signature.
    #[error("it is not signed")]
    Unsigned,
    /// Its signature is invalid.
    #[error(transparent)]
    Forged(#[from] VerifyError),
    /// It differs from the signed statement.
    #[error("it differs from its signature")]
    Altered,
    /// The signer is not entitled to the statement.
    #[error("{0} may not sign it")]
    WrongSigner(Identity),
    /// The signer's key was no longer valid.
    #[error("it was signed by {0} with a key that was rotated, revoked or expired")]
    RevokedKey(Identity),
    /// It was seen before.
    #[error("it is a replay")]
    Replayed,
    /// The command is for another node.
    #[error("it is addressed to another node")]
    WrongNode,
    /// The command's operation does not include this action or resource.
    #[error("its operation does not cover this action on this resource")]
    NotCovered,
}

impl Refusal {
    /// Its label in the metric.
    pub fn label(&self) -> &'static str {
        match self {
            Refusal::Unsigned => "unsigned",
            Refusal::Forged(_) => "forged",
            Refusal::Altered => "altered",
            Refusal::WrongSigner(_) => "wrong-signer",
            Refusal::RevokedKey(_) => "revoked-key",
            Refusal::Replayed => "replayed",
            Refusal::WrongNode => "wrong-node",
            Refusal::NotCovered => "not-covered",
        }
    }
}

/// Reports the refusals of a process in its log, its metrics and its health.
pub struct Refusals {
    world: World,
    counter: Counter,
    latest: Mutex<Option<LatestRefusal>>,
}

struct LatestRefusal {
    at: Mono,
    text: String,
    /// The number of refusals so far, including this one.
    count: u64,
}

impl Refusals {
    /// Starts without refusals.
    pub fn new(world: &World, metrics: &Metrics) -> Arc<Refusals> {
        let counter = metrics.counter(&table::SIGNATURE_REFUSALS);
        Arc::new(Refusals { world: world.clone(), counter, latest: Mutex::default() })
    }

    /// Reports a refusal. `target` is `operation` or `command`.
    pub fn report(&self, target: &'static str, description: &str, refusal: &Refusal) {
        let description: String = description.escape_debug().take(DESCRIPTION_CHARS_MAX).collect();
        let text = format!("the {target} {description} was refused: {refusal}");
        tracing::error!(reason = refusal.label(), "{text}");
        self.counter.count(&[target, refusal.label()]);
        let mut latest = self.latest.lock();
        let count = latest.as_ref().map_or(0, |latest| latest.count) + 1;
        *latest = Some(LatestRefusal { at: self.world.now(), text, count });
    }

    /// The problem for `mainstay status`, if there was a recent refusal.
    pub fn problem(&self) -> Option<String> {
        let latest = self.latest.lock();
        let LatestRefusal { text, count, .. } =
            latest.as_ref().filter(|latest| self.world.now().since(latest.at) < SHOWN_FOR)?;
        Some(format!(
            "{text} (refusals since this process started: {count}). A key or the store may be compromised: follow \
             docs/internals/signatures.md, and reset the state of the resource if it stays busy"
        ))
    }
}
