//! The interface between a cell and Prometheus.
//!
//! Every process serves its metrics twice: in plain HTTP on loopback ([`plain`]), and over TLS to clients whose keys are
//! in the configuration ([`https`], [`ClientCredential`]). A coordinator also serves the list of all processes
//! ([`discovery`]) and the metrics of the whole cell ([`cell`]). [`files`] has the scrape configuration, the alert rules
//! and the dashboard.
//!
//! Out of scope: the declarations of metrics, which are in `telemetry`, and the detection of problems, which is in
//! `operator`.

pub mod cell;
mod credential;
pub mod discovery;
pub mod files;
pub mod https;
pub mod plain;
mod scrape;
mod tls;

pub use credential::ClientCredential;
pub use scrape::Scraper;
pub use tls::ServerTls;
