//! The classes of the store's keys. Each table declares its own, and the crate `records` collects them.

/// The treatment of the keys with one prefix, and of their values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableClass {
    /// Each value is a version byte and a message.
    Records {
        /// The message's package.
        package: &'static str,
        /// Its name in that package.
        name: &'static str,
    },
    /// Each value is a mark, or the id of the key's holder.
    Claims,
    /// Values are secret, and so are keys after this prefix.
    Withheld(&'static str),
}

/// Returns the class of a key. `None` for a counter, and for a key without a class: its value is secret.
pub type ClassifyKey = fn(&[u8]) -> Option<TableClass>;
