//! Which processes are alive: a session for each process, without polling, and without writes to the store.
//!
//! - [`core`] is pure, and decides which sessions exist, which processes are suspected, unreachable or dead or have
//!   left, and on which evidence.
//! - An [`Instance`] is the shell around it. There are a handful; each knows all sessions, and a process has its session
//!   with any of them.
//! - A [`Session`] is the client side: it maintains the session when instances and connections fail, fills a
//!   [`names::Directory`], and receives the configuration.
//!
//! Deliberately absent: the store. The state is lost with the last instance and complete again within seconds, because
//! all processes reconnect. Verdicts are advisory: a process that acts on a death uses an epoch, which protects against
//! a wrong report.

pub mod core;
mod instance;
mod session;
#[cfg(test)]
mod tests;
mod wire;

pub use instance::{ConfigDocument, Instance, Options};
pub use session::{NoInstance, Session, SessionOptions};
pub use wire::{from_wire, to_wire};
