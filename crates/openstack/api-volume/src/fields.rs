//! Field types for request bodies, in addition to those of [`api::body!`].

use api::body::{BodyType, ByName, Count, OrNull, Text, Value};
use api::schema::Schema;

/// A name or a description.
pub(crate) type Label = Text<0, 255>;
/// Short keys with short string values.
pub(crate) type Metadata = ByName<Text<0, 255>, 255>;
/// GiB.
pub(crate) type Size = Count<1, { volumes::GIB_MAX as i64 }>;
/// A limit; -1 means unlimited.
pub(crate) type Limit = Count<-1, { i32::MAX as i64 }>;
/// The extra specs of a volume type.
pub(crate) type ExtraSpecs = ByName<SpecValue, 255>;

/// The value of an extra spec. Null is the empty text.
pub(crate) struct SpecValue;

impl BodyType for SpecValue {
    type Out = String;
    const SCHEMA: Schema = OrNull::<Label>::SCHEMA;
    fn read(value: Value) -> Option<String> {
        OrNull::<Label>::read(value).map(Option::unwrap_or_default)
    }
}
