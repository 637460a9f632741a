//! Sorts and searches long lists without decoding their records.
//!
//! A record's [`Summary`] is one index term with the few attributes that tables are sorted and filtered by. A list scans
//! the summaries of its scope, selects the first rows in its [`SortOrder`], and decodes only those. A [`Search`] is the
//! text of a search box.
//!
//! Out of scope: visibility, and the exact meaning of filters. A scan yields candidates, and the caller applies all its
//! filters to their records.

mod order;
mod search;
mod summary;

pub use order::{Marker, SortOrder};
pub use search::Search;
pub use summary::{Column, FEW_RECORDS, Summary, has_many, id_in, summaries, summary_term};
