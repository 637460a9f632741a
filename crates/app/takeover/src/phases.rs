//! The phases of a takeover: the order of their steps, and their resumption after any interruption.
//!
//! The journal's [position](state::Position) is written before the effects that it permits, and every step can be
//! repeated. So a run needs no record of single effects: it repeats all steps that the position does not exclude.
//! `docs/internals/takeover.md` explains why no disk has two writers, and no address two owners.
//!
//! Out of scope: the actions themselves, which [`crate::handover`] performs in the source and `importer` in the cell.

mod commit;
mod context;
mod cutover;
mod error;
mod group;
mod parameters;
mod prepare;
mod rehearsal;
mod rollback;
mod runner;
mod state;
mod survey;
#[cfg(test)]
mod tests;

pub use self::commit::commit;
pub use self::context::{Context, Summary, Terminal};
pub use self::cutover::cut_over;
pub use self::error::PhaseError;
pub use self::parameters::Parameters;
pub use self::prepare::prepare;
pub use self::rehearsal::rehearse;
pub use self::rollback::roll_back;
pub use self::survey::{Input, plan};
