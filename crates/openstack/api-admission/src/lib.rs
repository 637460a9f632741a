//! Admission control for the public APIs: which request runs next, which waits, and which is refused.
//!
//! A running request holds a *slot*. Reads, changes and password checks have separate pools of slots, whose sizes follow
//! measured latency (`pool`). A request without a slot waits in the *lane* of its [`Flow`] and [`Class`] (`lane`), and lanes
//! are served in equal shares of weighted cost (`cost`). `scheduler` makes all decisions and is pure; [`Admission`] is its
//! shell. docs/internals/overload.md describes the behavior.
//!
//! Out of scope: HTTP, authentication, and the classification of requests, which are in `api`.

mod admission;
mod backlog;
mod cost;
mod flow;
mod lane;
mod pool;
mod refusal;
mod retry;
mod scheduler;
#[cfg(test)]
mod tests;

pub use admission::{Admission, Ticket};
pub use backlog::Backlog;
pub use cost::Usage;
pub use flow::{Class, Flow};
pub use pool::MinimumSlots;
pub use refusal::{Cause, Refusal};
pub use retry::RetryState;
