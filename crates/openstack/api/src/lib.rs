//! The shared base of Mainstay's OpenStack APIs: route tables, errors in each family's dialect, authentication,
//! size-limited bodies, microversions, pagination and timestamps.
//!
//! A family (compute, network, …) fills a [`Routes`] with its handlers. A handler decodes, authorizes, makes one call
//! into the service layer, and encodes. Its errors are [`Fault`]s, which are independent of JSON: one layer around the
//! family ([`family`]) renders them as that family's clients expect. [`site::Site`] mounts families side by side.
//!
//! Deliberately absent: resources, policy, and any state other than that of one request.

pub mod accept;
pub mod admit;
mod after_commit;
pub mod audit;
pub mod body;
pub mod browser;
pub mod conformance;
pub mod cors;
pub mod describe;
pub mod extract;
pub mod family;
pub mod fault;
pub mod fixture;
pub mod json_limit;
mod legacy_compute;
pub mod list;
pub mod location;
pub mod microversion;
mod normalize;
pub mod once;
pub mod paging;
pub mod platform;
mod public_url;
mod render;
pub mod repeat;
pub mod request;
pub mod routes;
pub mod schema;
pub mod serve;
pub mod site;
pub mod time;

pub use body::{Body, One, OneOrMany};
pub use cors::Origins;
pub use describe::{Param, Parameters, QueryParams, Support};
pub use extract::{Call, Caller, Json, Path, Query};
pub use fault::{Dialect, Fault};
pub use legacy_compute::LegacyPath;
pub use microversion::Microversion;
pub use platform::{Authenticator, NoopObserver, Platform, Replays, RequestObserver};
pub use public_url::PublicUrl;
pub use repeat::{IdempotentId, Repeat, ReplayInfo, ReplayPath};
pub use request::{ElevatedCaller, RequestCx};
pub use routes::{Route, Routes};
pub use serve::serve;
pub use site::{Site, SiteRouter};
