//! A cell's files, and the parts of its running processes. [`process`] depends on [`home`], and not the reverse.
//!
//! Out of scope: commands and their output, which are in the crate `cli`.

#![expect(
    missing_docs,
    reason = "its only user is the command line, so an item needs a comment only if its name does not suffice"
)]
#![expect(unreachable_pub, reason = "in a private module, `pub` marks its interface to its siblings")]

pub mod ceph;
pub mod conversion;
pub mod flag_values;
pub mod home;
pub mod lan;
pub mod openrc;
pub mod process;
