//! Creates, updates and deletes health monitors.

use super::edit::{Edit, non_empty, set_attributes, set_or_reset};
use crate::choice::{HttpMethod, HttpVersion, MonitorType};
use crate::error::BalancerError;
use crate::id::{MonitorId, ObjectKind, PoolId};
use crate::model::{HttpCheck, Monitor, Pool};
use crate::request::{Attributes, MonitorUpdate, NewMonitor};

/// Octavia's default of `max_retries_down`.
const RETRIES_DOWN_DEFAULT: u32 = 3;

fn default_check() -> HttpCheck {
    let (url_path, expected_codes) = ("/".to_owned(), "200".to_owned());
    HttpCheck { method: HttpMethod::Get, url_path, expected_codes, version: None, domain_name: None }
}

pub(super) fn create(edit: &mut Edit<'_, '_>, pool: PoolId, new: &NewMonitor) -> Result<MonitorId, BalancerError> {
    let settings = &new.settings;
    let (Some(delay), Some(timeout), Some(max_retries)) = (settings.delay, settings.timeout, settings.max_retries)
    else {
        return Err(BalancerError::invalid("A health monitor needs delay, timeout and max_retries."));
    };
    let id = MonitorId::from_uuid(edit.new_id(ObjectKind::Monitor, &settings.attributes)?);
    let mut monitor = Monitor {
        id,
        common: edit.stamp.create(&Attributes::default())?,
        kind: new.kind,
        delay,
        timeout,
        max_retries,
        max_retries_down: RETRIES_DOWN_DEFAULT,
        http: matches!(new.kind, MonitorType::Http | MonitorType::Https).then(default_check),
    };
    configure(&mut monitor, settings)?;
    match edit.pool(pool)?.monitor.replace(monitor) {
        Some(other) => {
            Err(BalancerError::Conflict(format!("Pool {pool} already has the health monitor {}.", other.id)))
        }
        None => Ok(id),
    }
}

pub(super) fn update(edit: &mut Edit<'_, '_>, id: MonitorId, update: &MonitorUpdate) -> Result<(), BalancerError> {
    let stamp = edit.stamp;
    let monitor = pool_of(edit, id)?.monitor.as_mut().ok_or_else(|| missing(id))?;
    stamp.touch(&mut monitor.common);
    configure(monitor, update)
}

pub(super) fn delete(edit: &mut Edit<'_, '_>, id: MonitorId) -> Result<(), BalancerError> {
    pool_of(edit, id)?.monitor = None;
    Ok(())
}

fn missing(id: MonitorId) -> BalancerError {
    BalancerError::missing(ObjectKind::Monitor, &id)
}

fn pool_of<'a>(edit: &'a mut Edit<'_, '_>, id: MonitorId) -> Result<&'a mut Pool, BalancerError> {
    let pool = edit.tree.balancer.monitor(id).ok_or_else(|| missing(id))?.0.id;
    edit.pool(pool)
}

fn configure(monitor: &mut Monitor, update: &MonitorUpdate) -> Result<(), BalancerError> {
    set_attributes(&mut monitor.common, &update.attributes)?;
    monitor.delay = update.delay.unwrap_or(monitor.delay);
    monitor.timeout = update.timeout.unwrap_or(monitor.timeout);
    monitor.max_retries = update.max_retries.unwrap_or(monitor.max_retries);
    set_or_reset(&mut monitor.max_retries_down, update.max_retries_down, RETRIES_DOWN_DEFAULT);

    let [url_path, expected_codes, domain_name] = [&update.url_path, &update.expected_codes, &update.domain_name]
        .map(|update| update.as_ref().map(|text| non_empty(text.as_deref())));
    let Some(http) = &mut monitor.http else {
        let given = [
            ("http_method", update.http_method.flatten().is_some()),
            ("url_path", url_path.flatten().is_some()),
            ("expected_codes", expected_codes.flatten().is_some()),
            ("http_version", update.http_version.flatten().is_some()),
            ("domain_name", domain_name.flatten().is_some()),
        ];
        return given.into_iter().find(|(_, is_given)| *is_given).map_or(Ok(()), |(name, _)| {
            Err(BalancerError::Invalid(format!("A health monitor of type {} has no {name}.", monitor.kind)))
        });
    };
    let defaults = default_check();
    set_or_reset(&mut http.method, update.http_method, defaults.method);
    set_or_reset(&mut http.url_path, url_path, defaults.url_path);
    set_or_reset(&mut http.expected_codes, expected_codes, defaults.expected_codes);
    http.version = update.http_version.unwrap_or(http.version);
    if let Some(domain_name) = domain_name {
        http.domain_name = domain_name;
    }
    if http.domain_name.is_some() && http.version != Some(HttpVersion::Http11) {
        return Err(BalancerError::invalid("A health monitor with a domain_name needs http_version 1.1."));
    }
    Ok(())
}
