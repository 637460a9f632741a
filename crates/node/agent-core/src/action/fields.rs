//! Field conversions that commands and log records share.

use std::time::Duration;

use bytes::Bytes;
use node_spec::DecodeError;
use node_spec::message::{Result, decode_error, id};
use world::ids::uuid::Uuid;

/// Decodes a timeout; 0 means none.
pub(super) fn grace(millis: impl Into<u64>) -> Option<Duration> {
    Some(Duration::from_millis(millis.into())).filter(|grace| !grace.is_zero())
}

pub(super) fn millis(grace: Option<Duration>) -> u64 {
    grace.map_or(0, |grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX))
}

/// Decodes the mandatory description of `subject`.
pub(super) fn required<M, T: TryFrom<M, Error = DecodeError>>(message: Option<M>, subject: &str) -> Result<T> {
    message.ok_or_else(|| decode_error(format!("{subject} without a description")))?.try_into()
}

pub(super) fn ids<T>(all: &[Bytes], typed: fn(Uuid) -> T) -> Result<Vec<T>> {
    all.iter().map(|bytes| id(bytes).map(typed)).collect()
}
