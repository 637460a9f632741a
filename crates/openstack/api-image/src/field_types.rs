//! Field types of image attributes: see [`api::body!`].

use api::body::{BodyType, Value};
use api::schema::{Form, Schema};
use images::{ImageId, MemberStatus, Project, Visibility};

/// The id of an image, with hyphens.
pub(crate) struct Id;

impl BodyType for Id {
    type Out = ImageId;
    const SCHEMA: Schema = Schema::DashedUuid;
    fn read(value: Value) -> Option<ImageId> {
        value.as_str()?.parse().ok()
    }
}

/// A number of GiB or MiB. The maximum is that of Glance's database columns.
pub(crate) struct Amount;

impl BodyType for Amount {
    type Out = u32;
    const SCHEMA: Schema = Schema::Whole(Some(0), Some(i32::MAX as i64));
    fn read(value: Value) -> Option<u32> {
        api::schema::whole(&value).and_then(|number| u32::try_from(number).ok())
    }
}

/// The id of a project that an image is shared with. It appears in paths; the limit is the longest project id.
pub(crate) struct MemberId;

impl BodyType for MemberId {
    type Out = Project;
    const SCHEMA: Schema = Schema::Text(
        1,
        64,
        Some(&Form { name: "project id", pattern: "", matches: |text| text.len() <= 64 && !text.contains('/') }),
    );
    fn read(value: Value) -> Option<Project> {
        value.as_str().map(Project::new)
    }
}

/// Declares field types for string enums.
macro_rules! words {
    ($($(#[$doc:meta])* $name:ident of $type:ident = $label:literal, $pattern:literal;)+) => {
        $(
            $(#[$doc])*
            pub(crate) struct $name;

            impl BodyType for $name {
                type Out = $type;
                const SCHEMA: Schema = Schema::Text(
                    0,
                    usize::MAX,
                    Some(&Form { name: $label, pattern: $pattern, matches: |word| $type::from_name(word).is_some() }),
                );
                fn read(value: Value) -> Option<$type> {
                    $type::from_name(value.as_str()?)
                }
            }
        )+
    };
}

words! {
    /// Which projects may see an image.
    VisibilityField of Visibility = "visibility", "^(private|shared|community|public)$";
    /// A project's response to an image shared with it.
    MemberStatusField of MemberStatus = "member status", "^(pending|accepted|rejected)$";
}
