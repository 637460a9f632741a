//! The status of ports, routers and floating IPs: active only while a live node confirms that it has applied them.
//!
//! A status is derived on each read, and never stored, from the records, from liveness, and from the confirmations that
//! coordinators stream to this process.
//!
//! - `reports`: the confirmations by coordinator. `follow`: the streams that carry them.
//! - [`Statuses`]: the rules.
//!
//! Out of scope: pushing state to nodes (`nodes`), and HTTP.

mod follow;
mod reports;
mod rules;
#[cfg(test)]
mod tests;

pub use rules::Statuses;
