//! Availability zones, the same as those of the compute service. Every node serves its own networks and routers, so
//! both resource types exist in all zones.

use networks::{InputError, NetError, NetResourceKind};
use placement::node::{any_in_zone, has_zone, zones};
use store::Reader;

use crate::list::{Listable, Query};
use crate::resource::{ApiObject, Extension, Field, RenderContext, fields};

/// The resource types that zones are listed for.
const RESOURCES: [&str; 2] = ["network", "router"];

/// An availability zone for one kind of resource.
pub(crate) struct Zone {
    name: String,
    resource: &'static str,
    is_available: bool,
}

/// Each zone for each kind of resource, by id.
fn all(reader: &Reader<'_>) -> Result<Vec<Zone>, NetError> {
    let mut all = Vec::new();
    for name in zones(reader) {
        let is_available = any_in_zone(reader, name, |node| node.disabled.is_none())?;
        all.extend(RESOURCES.map(|resource| Zone { name: name.to_owned(), resource, is_available }));
    }
    all.sort_by_cached_key(Zone::id_text);
    Ok(all)
}

/// Rejects zones that the cell does not have.
pub(crate) fn check_hints(reader: &Reader<'_>, hints: &[String]) -> Result<(), NetError> {
    for (position, hint) in hints.iter().enumerate() {
        if hints.iter().take(position).any(|other| other == hint) {
            let reason = format!("Duplicate items in the list: '{hint}'");
            return Err(InputError::of_attribute("availability_zone_hints", reason));
        }
    }
    match hints.iter().find(|hint| !has_zone(reader, hint)) {
        Some(unknown) => Err(NetError::NotFound { kind: NetResourceKind::Zone, id: unknown.clone() }),
        None => Ok(()),
    }
}

impl ApiObject for Zone {
    const ONE: &'static str = "availability_zone";
    const MANY: &'static str = "availability_zones";
    const PATH: &'static str = "availability_zones";
    const EXTENSIONS: &'static [Extension] = &[
        ("availability_zone", "Availability Zone", "Zones of networks and routers"),
        ("availability_zone_filter", "Availability Zone Filter Extension", "Zones by name, resource and state"),
    ];
    const FIELDS: &'static [&'static [Field<Zone>]] = &[fields![
        "name" => |it| it.name,
        "resource" => |it| it.resource,
        "state" => |it| if it.is_available { "available" } else { "unavailable" },
    ]];
}

impl Listable for Zone {
    const KIND: NetResourceKind = NetResourceKind::Zone;

    fn walk<'a>(
        context: &'a RenderContext<'a>,
        _query: &Query,
        from: Option<&str>,
        back: bool,
    ) -> Result<Box<dyn Iterator<Item = Result<Zone, NetError>> + 'a>, NetError> {
        let from = from.map(str::to_owned);
        let is_behind = move |zone: &Zone| {
            from.as_ref().is_none_or(|from| if back { zone.id_text() < *from } else { zone.id_text() > *from })
        };
        let all = all(context.reader)?.into_iter().filter(is_behind).map(Ok);
        Ok(if back { Box::new(all.rev()) } else { Box::new(all) })
    }

    fn find(context: &RenderContext<'_>, id: &str) -> Result<Option<Zone>, NetError> {
        Ok(all(context.reader)?.into_iter().find(|zone| zone.id_text() == id))
    }

    /// Pagination markers need an id.
    fn id_text(&self) -> String {
        format!("{}/{}", self.name, self.resource)
    }
}
