//! Restores a project's deletions from the recycle bin, through the importer's [items](importer::restore).
//!
//! - `catalog`: the items of a project's entries. `select`: the ones that a request means. Pure.
//! - `plan`: their conflicts and quota. [`Undos`] accepts a plan as an [`UndoRun`], and `execute` completes it.
//! - `listing`: pages of entries. `service`: the operator's RPCs.
//! - `purge`: moves a whole project into the bin.
//! - [`release`]: the other way out of the bin.
//!
//! Out of scope: the restore of each kind of resource (`importer`), and authentication.

mod catalog;
mod error;
mod execute;
mod listing;
mod plan;
mod project;
mod purge;
pub mod release;
mod run;
mod select;
mod service;
mod undos;

pub use error::UndoError;
pub use importer::restore::Authority;
pub use listing::Audience;
pub use plan::Plan;
pub use project::retain_project;
pub use run::{RunId, UndoRun, indexes};
pub use select::Selection;
pub use service::{BinAdmin, bin_service};
pub use undos::Undos;

store::tables! {
    /// All tables of this crate.
    pub TABLES: UndoRun
}
