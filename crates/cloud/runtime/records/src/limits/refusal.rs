//! The refusal of a transaction, and its text for the tenant.

use std::fmt;

use store::OwnerKind;

/// A limit that a transaction would exceed.
pub(crate) struct Refusal<'a> {
    /// The kind of the owner that has reached it.
    pub(crate) kind: OwnerKind,
    /// That owner's id.
    pub(crate) owner: &'a str,
    /// The configuration key.
    pub(crate) setting: &'static str,
    pub(crate) excess: Excess,
}

/// The quantity that has reached its limit.
pub(crate) enum Excess {
    /// The number of records in the table with this name.
    Records { name: &'static str, max: u64 },
    /// The size of all records.
    Size { max_mib: u64 },
    /// The size of the records of deleted projects and users.
    Orphans { max_mib: u64 },
}

impl fmt::Display for Refusal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Refusal { owner, setting, .. } = self;
        let kind = match self.kind {
            OwnerKind::Project => "project",
            OwnerKind::User => "user",
            OwnerKind::Domain => "domain",
        };
        match self.excess {
            Excess::Records { name, max } => {
                write!(f, "Quota exceeded for {name}s: {kind} {owner} may have at most {max}. Delete some")
            }
            Excess::Size { max_mib } => write!(
                f,
                "Quota exceeded for stored records: those of {kind} {owner} may take at most {max_mib} MiB. Delete resources, \
                 or shorten their properties and descriptions"
            ),
            Excess::Orphans { max_mib } => write!(
                f,
                "Quota exceeded for stored records: those of deleted projects and users take more than {max_mib} MiB. Ask an \
                 administrator to delete their resources"
            ),
        }?;
        write!(f, ", or ask the operator to raise the limit with `mainstay config set {setting} NUMBER`.")
    }
}
