//! The records of a domain whose users and groups are copied from an LDAP directory.
//!
//! - `options`, `settings`: Keystone's options, and their meaning.
//! - `content`: the directory's side ([`Snapshot`]) and the store's side ([`Baseline`]). [`plan`]: their difference, pure.
//! - [`Mirror`]: commits a plan in bounded, fenced transactions. `steps`: the operations of each change.
//! - `former_users`: the users of a removed directory.
//!
//! Out of scope: LDAP itself, and the schedule, which are in `identity-backends`.

mod content;
pub(crate) mod former_users;
mod mirror;
pub(crate) mod options;
pub mod plan;
mod settings;
mod steps;

pub use content::{Baseline, DirectoryGroup, DirectoryUser, Snapshot, strip_qualifier};
pub use mirror::{ConfigWatch, Counts, Mirror, MirrorError};
pub use options::{LdapOptions, NESTING, SettingsError};
pub use settings::{Aliases, EnabledRule, EnablingGroup, EntrySchema, LdapSettings, ServerUrl};
