//! Conversions of the fields that several stored messages have.

use bytes::Bytes;
use proto::balancer::state::v1 as pb;
pub(super) use store::fields::{bytes, parsed, uuid};
use world::Wall;

use crate::choice::Choice;
use crate::id::PoolId;
use crate::model::Common;

pub(super) fn pool_id_out(pool: Option<PoolId>) -> Bytes {
    pool.map(|pool| bytes(pool.as_uuid())).unwrap_or_default()
}

pub(super) fn pool_id_in(stored: &[u8]) -> Result<Option<PoolId>, String> {
    if stored.is_empty() { Ok(None) } else { Ok(Some(PoolId::from_uuid(uuid(stored)?))) }
}

pub(super) fn choice<T: Choice>(name: &str) -> Result<T, String> {
    T::parse(name).map_err(|_| format!("its {} is {name:?}", T::ATTRIBUTE))
}

pub(super) fn short(number: u32) -> Result<u16, String> {
    u16::try_from(number).map_err(|_| format!("{number} is out of range"))
}

pub(super) fn each<S, T>(stored: Vec<S>, convert: impl Fn(S) -> Result<T, String>) -> Result<Vec<T>, String> {
    stored.into_iter().map(convert).collect()
}

pub(super) fn common_out(common: &Common) -> pb::Common {
    pb::Common {
        name: common.name.clone(),
        description: common.description.clone(),
        tags: common.tags.clone(),
        disabled: !common.admin_state_up,
        created_us: common.created.as_micros(),
        updated_us: if common.updated == common.created { 0 } else { common.updated.as_micros() },
        created_generation: common.created_generation,
        generation: common.generation,
    }
}

pub(super) fn common_in(stored: Option<pb::Common>) -> Result<Common, String> {
    let stored = stored.ok_or("it has no common attributes")?;
    Ok(Common {
        name: stored.name,
        description: stored.description,
        tags: stored.tags,
        admin_state_up: !stored.disabled,
        created: Wall::from_micros(stored.created_us),
        updated: Wall::from_micros(if stored.updated_us == 0 { stored.created_us } else { stored.updated_us }),
        created_generation: stored.created_generation,
        generation: stored.generation,
    })
}
