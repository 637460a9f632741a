//! The state that a store records about itself, and the precondition that ties every commit to it.
//!
//! - [`mark`]: whether the store holds a cell, and the cell's format level.
//! - [`Guard`]: the store as a process of the cell uses it. It refuses records that the cell's level does not allow, and commits
//!   nothing once the level is too new for this release.
//!
//! Out of scope: the level that a record needs (`records`), and whether the level may be raised (`upgrade`).

mod guard;
pub mod mark;
#[cfg(test)]
mod tests;

pub use guard::{Guard, RequiredFormat};
pub use mark::{Mark, NotACell, State};

store::tables! {
    /// All tables of this crate.
    pub TABLES: mark::Mark
}
