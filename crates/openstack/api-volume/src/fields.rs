//! Field types for request bodies, in addition to those of [`api::body!`].

use api::body::{ByName, Count, Text};

/// A name or a description.
pub(crate) type Label = Text<0, 255>;
/// Short keys with short string values.
pub(crate) type Metadata = ByName<Text<0, 255>, 255>;
/// GiB.
pub(crate) type Size = Count<1, { volumes::GIB_MAX as i64 }>;
/// A limit; -1 means unlimited.
pub(crate) type Limit = Count<-1, { i32::MAX as i64 }>;
