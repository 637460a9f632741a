//! Building blocks for interactive commands: timed stages, waiting for other programs, and logging in to guests.
//!
//! The clock is the real one, and everything blocks: these commands run at a terminal.

mod clock;
mod ssh;
mod stages;

pub use clock::{now, pause, wait_for};
pub use ssh::Login;
pub use stages::Stages;
