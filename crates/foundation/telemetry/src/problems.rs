//! The conditions that need an operator: their kinds and severities, and one occurrence of a kind.
//!
//! The name of a kind is stable. It appears in `mainstay status --json` and in metrics, and is the anchor of its section in
//! `docs/operator/troubleshooting.md`. The advice for tenants' resources that do not serve is in [`Fix`].
//!
//! Out of scope: detection, which is in the crate that owns the state, and collection, which is in `operator`.

mod certificate;
mod fix;
mod kind;
mod notices;
mod problem;

pub use certificate::CertificatePurpose;
pub use fix::Fix;
pub use kind::{ProblemKind, Severity};
pub use notices::{Notice, merge_notices};
pub use problem::{AffectedServer, Impact, Problem, SERVERS_NAMED_MAX, printable};
