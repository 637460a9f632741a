//! Request body schemas. Query schemas are in [`queries`].
//!
//! A member added by a later microversion declares that version, and earlier ones reject it, as OpenStack's own service
//! does. Where a microversion changed more than members, the earlier schema is kept beside the current one.

pub(crate) mod queries;

use api::Microversion;
use api::schema::{Form, Member, Object, Schema};
use placement::provider::is_custom;

/// The maximum amount in an inventory.
const AMOUNT_MAX: i64 = i32::MAX as i64;
/// More traits than a provider's record can hold.
const TRAITS_MAX: usize = 65_536;
/// The maximum allocation ratio.
const RATIO_MAX: f64 = 3.40282e+38;

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
}

fn is_id(text: &str) -> bool {
    text.len() == 36 && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

/// The pattern is unanchored, so one matching character anywhere is enough.
fn has_suffix(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'))
}

static NAME: Form = Form { name: "name in capital letters", pattern: "^[A-Z0-9_]+$", matches: is_name };
static CUSTOM_NAME: Form = Form { name: "custom name", pattern: "^CUSTOM_[A-Z0-9_]+$", matches: is_custom };
static ID: Form = Form { name: "UUID", pattern: "^[0-9a-fA-F-]{36}$", matches: is_id };
static SUFFIX: Form = Form { name: "name of a request group", pattern: "[a-zA-Z0-9_-]{1,64}", matches: has_suffix };

/// A non-empty name: a trait, or an id from another service.
const WORD: Schema = Schema::Text(1, 255, None);

/// A required member.
const fn required(name: &'static str, schema: Schema) -> Member {
    Member { required: true, ..Member::new(name, schema) }
}

/// `member`, available since microversion 1.`minor`.
const fn since(minor: u16, member: Member) -> Member {
    Member { since: Some(Microversion(1, minor)), ..member }
}

/// `member` with its documentation.
const fn explained(doc: &'static str, member: Member) -> Member {
    Member { doc, ..member }
}

const PROVIDER_NAME: Member = required("name", Schema::Text(0, 200, None));
const PARENT: Member =
    since(14, explained("The parent provider.", Member::new("parent_provider_uuid", Schema::UuidOrNull)));

/// `POST /resource_providers`
pub(crate) static NEW_PROVIDER: Schema =
    Schema::Object(&Object::of(&[PROVIDER_NAME, Member::new("uuid", Schema::Uuid), PARENT], &[]));
/// `PUT /resource_providers/{id}`
pub(crate) static PROVIDER: Schema = Schema::Object(&Object::of(&[PROVIDER_NAME, PARENT], &[]));

const AMOUNT: Schema = Schema::Whole(Some(1), Some(AMOUNT_MAX));
const GENERATION: Member = explained(
    "The generation that the client has read. If it is stale, nothing is changed.",
    Member::new("resource_provider_generation", Schema::Whole(None, None)),
);
const IGNORED_GENERATION: Member = explained("Has no effect.", GENERATION);
const TOTAL: Member = Member::new("total", AMOUNT);
const RESERVED: Member = Member::new("reserved", Schema::Whole(Some(0), Some(AMOUNT_MAX)));
const MIN_UNIT: Member = Member::new("min_unit", AMOUNT);
const MAX_UNIT: Member = Member::new("max_unit", AMOUNT);
const STEP_SIZE: Member = Member::new("step_size", AMOUNT);
const RATIO: Member = Member::new("allocation_ratio", Schema::Number(RATIO_MAX));
const CLASS_NAME: Member = Member::new("resource_class", Schema::Text(0, usize::MAX, Some(&NAME)));

/// `POST /resource_providers/{id}/inventories`
pub(crate) static NEW_INVENTORY: Schema = Schema::Object(&Object::of(
    &[CLASS_NAME, IGNORED_GENERATION, TOTAL, RESERVED, MIN_UNIT, MAX_UNIT, STEP_SIZE, RATIO],
    &["total", "resource_class"],
));
/// `PUT /resource_providers/{id}/inventories/{class}`
pub(crate) static INVENTORY: Schema = Schema::Object(&Object::of(
    &[GENERATION, TOTAL, RESERVED, MIN_UNIT, MAX_UNIT, STEP_SIZE, RATIO],
    &["total", "resource_provider_generation"],
));
static ONE_OF_MANY: Schema = Schema::Object(&Object::of(
    &[IGNORED_GENERATION, TOTAL, RESERVED, MIN_UNIT, MAX_UNIT, STEP_SIZE, RATIO],
    &["total"],
));
static BY_CLASS: Object = Object::map(&NAME, &ONE_OF_MANY, 0);
/// `PUT /resource_providers/{id}/inventories`
pub(crate) static INVENTORIES: Schema = Schema::Object(&Object::of(
    &[GENERATION, Member::new("inventories", Schema::Object(&BY_CLASS))],
    &["resource_provider_generation", "inventories"],
));

/// `PUT /resource_providers/{id}/aggregates`
pub(crate) static AGGREGATES: Schema = Schema::Object(&Object::of(
    &[Member::new("aggregates", Schema::Set(&Schema::Uuid)), GENERATION],
    &["aggregates", "resource_provider_generation"],
));
/// The same before 1.19: a list.
pub(crate) static AGGREGATE_LIST: Schema = Schema::Set(&Schema::Uuid);

/// `PUT /resource_providers/{id}/traits`
pub(crate) static TRAITS: Schema = Schema::Object(&Object::of(
    &[Member::new("traits", Schema::List(&WORD, 0, TRAITS_MAX)), GENERATION],
    &["traits", "resource_provider_generation"],
));

/// `POST /resource_classes`, and `PUT /resource_classes/{name}` before 1.7.
pub(crate) static CLASS: Schema =
    Schema::Object(&Object::of(&[Member::new("name", Schema::Text(0, 255, Some(&CUSTOM_NAME)))], &["name"]));

static ALLOCATED_AMOUNT: Schema = Schema::Whole(Some(1), None);
static AMOUNTS_BY_CLASS: Object = Object::map(&NAME, &ALLOCATED_AMOUNT, 1);
const RESOURCES: Member =
    explained("Amounts by resource class.", Member::new("resources", Schema::Object(&AMOUNTS_BY_CLASS)));
/// Clients echo responses, which have more members than a request needs.
const ECHOED_DOC: &str = "Has no effect: responses contain it, and clients may send it back.";
const ECHOED_GENERATION: Member = explained(ECHOED_DOC, Member::new("generation", Schema::Whole(None, None)));

static OF_PROVIDER: Schema = Schema::Object(&Object::of(&[ECHOED_GENERATION, RESOURCES], &["resources"]));
static BY_PROVIDER: Object = Object::map(&ID, &OF_PROVIDER, 0);
static BY_SOME_PROVIDER: Object = Object::map(&ID, &OF_PROVIDER, 1);
static BY_GROUP: Object = Object {
    known: &[],
    required: &[],
    named: Some((&SUFFIX, &Schema::List(&Schema::Uuid, 1, usize::MAX))),
    least: 1,
    open: true,
};

const PROJECT: Member = required("project_id", WORD);
const USER: Member = required("user_id", WORD);
const CONSUMER_ALLOCATIONS: Member = explained(
    "All allocations of the consumer, by provider. Empty: releases them all.",
    required("allocations", Schema::Object(&BY_PROVIDER)),
);
const CONSUMER_GENERATION: Member = since(
    28,
    explained(
        "The generation that the client has read; null for a new consumer. If it is stale, nothing is changed.",
        required("consumer_generation", Schema::WholeOrNull),
    ),
);
const MAPPINGS: Member = since(34, explained(ECHOED_DOC, Member::new("mappings", Schema::Object(&BY_GROUP))));
const CONSUMER_TYPE: Member = since(38, required("consumer_type", Schema::Text(1, 255, Some(&NAME))));

/// `PUT /allocations/{consumer}`
pub(crate) static ALLOCATIONS: Schema = Schema::Object(&Object::of(
    &[CONSUMER_ALLOCATIONS, PROJECT, USER, CONSUMER_GENERATION, MAPPINGS, CONSUMER_TYPE],
    &[],
));
/// The same from 1.12 to 1.27: allocations must not be empty.
static SOME_ALLOCATIONS: Schema =
    Schema::Object(&Object::of(&[required("allocations", Schema::Object(&BY_SOME_PROVIDER)), PROJECT, USER], &[]));
/// The same before 1.12: a list.
static LISTED_ALLOCATIONS: Schema = Schema::Object(&Object::of(
    &[required("allocations", Schema::List(&LISTED, 1, usize::MAX)), since(8, PROJECT), since(8, USER)],
    &[],
));
static LISTED: Schema = Schema::Object(&Object::of(
    &[Member::new("resource_provider", Schema::Object(&NAMED_PROVIDER)), RESOURCES],
    &["resource_provider", "resources"],
));
static NAMED_PROVIDER: Object = Object::of(&[Member::new("uuid", Schema::Uuid)], &["uuid"]);

/// The schema of `PUT /allocations/{consumer}` in a microversion.
pub(crate) fn allocations(minor: u16) -> &'static Schema {
    match minor {
        0..12 => &LISTED_ALLOCATIONS,
        12..28 => &SOME_ALLOCATIONS,
        28.. => &ALLOCATIONS,
    }
}

/// `POST /allocations`: by consumer, at least one.
pub(crate) static MANY_ALLOCATIONS: Schema = Schema::Object(&Object::map(&ID, &ALLOCATIONS, 1));

/// `POST /reshaper`
pub(crate) static RESHAPE: Schema = Schema::Object(&Object::of(
    &[
        Member::new("inventories", Schema::Object(&INVENTORIES_BY_PROVIDER)),
        Member::new("allocations", Schema::Object(&BY_CONSUMER)),
    ],
    &["inventories", "allocations"],
));
static INVENTORIES_BY_PROVIDER: Object = Object::map(&ID, &INVENTORIES, 1);
static BY_CONSUMER: Object = Object::map(&ID, &ALLOCATIONS, 0);
