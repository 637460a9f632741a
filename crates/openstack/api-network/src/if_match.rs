//! The header `If-Match: revision_number=N`: a change applies only if the resource is unchanged since the client read
//! it.
//!
//! Only changes use it; reads ignore it.

use api::Fault;
use api::describe::{Description, Input, Param};
use axum::extract::FromRequestParts;
use http::HeaderMap;
use http::header::IF_MATCH;
use http::request::Parts;
use networks::NetError;
use networks::OwnedResource;
use networks::plan::{self, Plan};

static HEADER: Param = Param {
    name: "If-Match",
    doc: "`revision_number=N`: rejects the change with 412 if the resource has another revision.",
    is_header: true,
    is_ignored: false,
};

/// The revision that the client expects, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IfMatch(Option<u64>);

impl IfMatch {
    fn of(headers: &HeaderMap) -> Result<IfMatch, Fault> {
        let bad = |reason: &str| Fault::bad_request(format!("Bad If-Match request: {reason}.")).kind("BadRequest");
        let form = || bad("Revision number etag must be in the format of revision_number=<int>");
        let mut seen = None;
        for value in headers.get_all(IF_MATCH) {
            let tags = value.to_str().map_err(|_| form())?.split(',').map(str::trim);
            // `*` matches any revision.
            for tag in tags.filter(|tag| *tag != "*") {
                let bare = tag.strip_prefix('"').and_then(|tag| tag.strip_suffix('"')).unwrap_or(tag);
                let (name, number) = bare.split_once('=').ok_or_else(form)?;
                if !name.trim().eq_ignore_ascii_case("revision_number") {
                    return Err(form());
                }
                if seen.replace(number.trim().parse().map_err(|_| form())?).is_some() {
                    return Err(bad("Multiple revision_number etags are not supported"));
                }
            }
        }
        Ok(IfMatch(seen))
    }

    /// Requires that the changed record has that revision.
    pub(crate) fn check<R: OwnedResource>(self, plan: &mut Plan<'_>, id: &R::Id) -> Result<(), NetError> {
        plan::expect::<R>(plan, id, self.0)
    }

    /// The revision itself, for resources without their own record.
    pub(crate) fn revision(self) -> Option<u64> {
        self.0
    }

    /// Rejects the header for resources without revisions.
    pub(crate) fn refuse(self) -> Result<(), Fault> {
        match self.0 {
            Some(_) => Err(Fault::bad_request("Bad If-Match request: this resource has no revision number.")),
            None => Ok(()),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for IfMatch {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<IfMatch, Fault> {
        IfMatch::of(&parts.headers)
    }
}

impl Input for IfMatch {
    fn describe(route: &mut Description) {
        route.params.push(&HEADER);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn if_match_is_a_revision_or_an_error_that_names_it() {
        let read = |values: &[&str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(IF_MATCH, value.parse().unwrap());
            }
            IfMatch::of(&headers).map(|seen| seen.0).map_err(|fault| fault.message.clone())
        };
        for (values, seen) in [
            (&[][..], None),
            (&["revision_number=7"], Some(7)),
            (&["\"revision_number=7\""], Some(7)),
            (&["*", " Revision_Number = 7 "], Some(7)),
        ] {
            assert_eq!(read(values), Ok(seen), "{values:?}");
        }
        for values in [
            &["revision_number=new"][..],
            &["revision_number="],
            &["revision_number=-1"],
            &["7"],
            &["\"abc\""],
            &["W/\"revision_number=7\""],
            &[""],
            &["revision_number=7, revision_number=7"],
            &["revision_number=7", "revision_number=8"],
        ] {
            let refused = read(values).unwrap_err();
            assert!(refused.contains("If-Match"), "{values:?}: {refused}");
        }
    }
}
