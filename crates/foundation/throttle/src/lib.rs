//! Building blocks of overload control.
//!
//! - [`FairQueue`] orders waiting work, so that each flow (a project, an address, a peer) gets an equal share.
//! - [`AdaptiveLimit`] derives a concurrency limit from measured latency.
//! - [`RetryBudget`], [`Backoff`] and [`jitter`] keep a client's retries from multiplying the load on a failing server.
//!   [`Retry`] combines them for a single loop.
//! - [`Report`] records the clients that were refused or delayed, for metrics and `mainstay status`.
//!
//! Out of scope: priorities, the choice of flows and costs, and the form of a refusal. Each server decides those.

mod limit;
mod queue;
mod report;
mod retry;

pub use limit::{AdaptiveLimit, LimitSettings};
pub use queue::{FairQueue, Ticket};
pub use report::{LimitedSubject, Load, Report, Subject, Total};
pub use retry::{Backoff, BudgetSettings, Retry, RetryBudget, jitter};
