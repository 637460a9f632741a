//! Query schemas by microversion. `crate::query` parses the syntax of their values.

use api::schema::{Form, Member, Object, Schema};

use super::{WORD, explained, is_name, required, since};

const TEXT: Schema = Schema::Text(0, usize::MAX, None);

const RESOURCES: Member = explained("Comma-separated `CLASS:AMOUNT` pairs.", Member::new("resources", TEXT));
const REQUIRED: Member = explained(
    "Comma-separated traits. Since 1.22 `!TRAIT` forbids one. Since 1.39 the prefix `in:` requires any one of them.",
    Member::new("required", TEXT),
);
const MEMBER_OF: Member = explained(
    "An aggregate, or `in:` and a comma-separated list. Since 1.32 the prefix `!` forbids them.",
    Member::new("member_of", TEXT),
);
const SAME_TREE: &str = "A provider; only providers in its tree match.";
const IN_TREE: Member = since(14, explained(SAME_TREE, Member::new("in_tree", Schema::DashedUuid)));

/// `GET /resource_providers`
pub(crate) static PROVIDERS: Schema = Schema::Object(&Object::of(
    &[
        Member::new("name", TEXT),
        Member::new("uuid", Schema::DashedUuid),
        since(3, MEMBER_OF),
        since(4, RESOURCES),
        IN_TREE,
        since(18, REQUIRED),
    ],
    &[],
));

const TRAIT_NAMES: Member =
    explained("`in:` and comma-separated names, or `startswith:` and a prefix.", Member::new("name", TEXT));
const ASSOCIATED: Member =
    explained("`true`: those that a provider has; `false`: the others.", Member::new("associated", TEXT));

/// `GET /traits`
pub(crate) static TRAITS: Schema = Schema::Object(&Object::of(&[TRAIT_NAMES, ASSOCIATED], &[]));

static TYPE: Form = Form {
    name: "consumer type",
    pattern: "^[A-Z0-9_]+$|^all|^unknown$",
    matches: |text| is_name(text) || text.starts_with("all") || text == "unknown",
};
const CONSUMER_TYPE: Member = since(
    38,
    explained("`all`: the sum of all types.", Member::new("consumer_type", Schema::Text(1, 255, Some(&TYPE)))),
);

/// `GET /usages`
pub(crate) static USAGES: Schema =
    Schema::Object(&Object::of(&[required("project_id", WORD), Member::new("user_id", WORD), CONSUMER_TYPE], &[]));

/// The parameters of a request group. Each may have the group's name as a suffix.
const OF_GROUP: [&str; 4] = ["resources", "required", "member_of", "in_tree"];

/// Whether a text is one of these words, with an optional group suffix.
fn is_of_group(text: &str, words: &[&str], is_name: fn(&str) -> bool) -> bool {
    words.iter().filter_map(|word| text.strip_prefix(word)).any(|name| name.is_empty() || is_name(name))
}

/// A positive number without leading zeros.
fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit()) && !text.starts_with('0') && !text.is_empty()
}

fn is_group_name(text: &str) -> bool {
    text.len() <= 64 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'))
}

/// Each pattern holds several, because error messages list them in sequence.
static SINCE_25: Form = Form {
    name: "parameter of a group",
    pattern: "^member_of([1-9][0-9]*)?$', '^required([1-9][0-9]*)?$', '^resources([1-9][0-9]*)?$",
    matches: |text| is_of_group(text, &OF_GROUP[..3], is_number),
};
static SINCE_31: Form = Form {
    name: "parameter of a group",
    pattern: "^in_tree([1-9][0-9]*)?$', '^member_of([1-9][0-9]*)?$', '^required([1-9][0-9]*)?$', \
              '^resources([1-9][0-9]*)?$",
    matches: |text| is_of_group(text, &OF_GROUP, is_number),
};
static SINCE_33: Form = Form {
    name: "parameter of a group",
    pattern: "^in_tree([a-zA-Z0-9_-]{1,64})?$', '^member_of([a-zA-Z0-9_-]{1,64})?$', \
              '^required([a-zA-Z0-9_-]{1,64})?$', '^resources([a-zA-Z0-9_-]{1,64})?$",
    matches: |text| is_of_group(text, &OF_GROUP, is_group_name),
};
static COUNT: Form = Form { name: "number above zero", pattern: "^[1-9][0-9]*$", matches: is_number };

const LIMIT: Member = since(16, Member::new("limit", Schema::Text(1, usize::MAX, Some(&COUNT))));
const GROUP_REQUIRED: Member = since(17, REQUIRED);
const GROUP_MEMBER_OF: Member = since(21, MEMBER_OF);
const GROUP_POLICY: Member = since(
    25,
    explained(
        "`isolate`: each named group gets a provider of its own. `none`: they may share one.",
        Member::new("group_policy", TEXT),
    ),
);
const GROUP_IN_TREE: Member = since(31, explained(SAME_TREE, Member::new("in_tree", TEXT)));
const ROOT_REQUIRED: Member = since(
    35,
    explained("Comma-separated traits of the tree's root. `!TRAIT` forbids one.", Member::new("root_required", TEXT)),
);
const SAME_SUBTREE: Member = since(
    36,
    explained(
        "Comma-separated group suffixes: one group's provider must be an ancestor of all the others.",
        Member::new("same_subtree", TEXT),
    ),
);

/// `GET /allocation_candidates`
///
/// The name pattern also covers the unsuffixed group. Its parameters are listed anyway, because the API description
/// cannot express name patterns.
pub(crate) static CANDIDATES: Schema = Schema::Object(&Object::with(
    &[RESOURCES, GROUP_REQUIRED, GROUP_MEMBER_OF, GROUP_IN_TREE, LIMIT, GROUP_POLICY, ROOT_REQUIRED, SAME_SUBTREE],
    &SINCE_33,
    &TEXT,
));
static CANDIDATES_31: Schema = Schema::Object(&Object::with(&[LIMIT, GROUP_POLICY], &SINCE_31, &TEXT));
static CANDIDATES_25: Schema = Schema::Object(&Object::with(&[LIMIT, GROUP_POLICY], &SINCE_25, &TEXT));
/// Before 1.25 there is only the unsuffixed group.
static CANDIDATES_10: Schema =
    Schema::Object(&Object::of(&[RESOURCES, LIMIT, GROUP_REQUIRED, GROUP_MEMBER_OF], &["resources"]));

/// The schema of `GET /allocation_candidates` in a microversion.
pub(crate) fn candidates(minor: u16) -> &'static Schema {
    match minor {
        0..25 => &CANDIDATES_10,
        25..31 => &CANDIDATES_25,
        31..33 => &CANDIDATES_31,
        33.. => &CANDIDATES,
    }
}
