//! Service providers. Clients query them before looking for VPNs and similar resources; `openstack project cleanup`
//! does so first.

use networks::{NetError, NetResourceKind};

use crate::list::{Listable, Query};
use crate::resource::{ApiObject, Extension, Field, RenderContext, fields};

/// The provider of a service.
#[derive(Clone, Copy)]
pub(crate) struct ServiceProvider {
    service: &'static str,
    name: &'static str,
}

/// Routing is the only service that needs a configured provider in other clouds. Here the cell's nodes provide it.
const ALL: [ServiceProvider; 1] = [ServiceProvider { service: "L3_ROUTER_NAT", name: "mainstay" }];

impl ApiObject for ServiceProvider {
    const ONE: &'static str = "service_provider";
    const MANY: &'static str = "service_providers";
    const PATH: &'static str = "service-providers";
    const EXTENSIONS: &'static [Extension] =
        &[("service-type", "Neutron Service Type Management", "Lists the providers of network services")];
    const FIELDS: &'static [&'static [Field<ServiceProvider>]] = &[fields![
        "service_type" => |it| it.service,
        "name" => |it| it.name,
        "default" => |_| true,
    ]];
}

impl Listable for ServiceProvider {
    const KIND: NetResourceKind = NetResourceKind::ServiceProvider;

    fn walk<'a>(
        _context: &'a RenderContext<'a>,
        _query: &Query,
        from: Option<&str>,
        _back: bool,
    ) -> Result<Box<dyn Iterator<Item = Result<ServiceProvider, NetError>> + 'a>, NetError> {
        // There is only one entry, so nothing precedes or follows a marker.
        let is_first = from.is_none();
        Ok(Box::new(ALL.into_iter().filter(move |_| is_first).map(Ok)))
    }

    fn find(_context: &RenderContext<'_>, id: &str) -> Result<Option<ServiceProvider>, NetError> {
        Ok(ALL.into_iter().find(|it| it.name == id))
    }

    /// Pagination markers need an id.
    fn id_text(&self) -> String {
        self.name.to_owned()
    }
}
