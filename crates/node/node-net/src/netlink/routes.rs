//! Routes written by this agent, marked `proto static` as `ip` does.

use std::net::IpAddr;

use ipnet::IpNet;

use super::{CREATE, Message, REPLACE, octets};

const ADD: u16 = 24;
const DELETE: u16 = 25;
const DESTINATION: u16 = 1;
const DEVICE: u16 = 4;
const GATEWAY: u16 = 5;
const TABLE: u16 = 15;
/// The route's protocol (origin).
const STATIC: u8 = 4;
/// Route scopes. A deletion need not specify one.
const SCOPE_UNIVERSE: u8 = 0;
const SCOPE_LINK: u8 = 253;
const SCOPE_NOWHERE: u8 = 255;
const UNICAST: u8 = 1;
const UNREACHABLE: u8 = 7;
/// The `onlink` flag: the next hop is a neighbour regardless of the device's addresses.
const NEIGHBOUR: u32 = 4;

/// A route to `to` through a device and an optional next hop. Without a device, an `unreachable` route.
pub(crate) fn replace(table: u32, to: IpNet, by: Option<(u32, Option<IpAddr>)>) -> Message {
    let neighbour = by.and_then(|(_, neighbour)| neighbour);
    let on_link = by.is_some() && neighbour.is_none() && matches!(to, IpNet::V4(_));
    let fixed = RouteHeader {
        scope: if on_link { SCOPE_LINK } else { SCOPE_UNIVERSE },
        kind: if by.is_some() { UNICAST } else { UNREACHABLE },
        flags: if neighbour.is_some() { NEIGHBOUR } else { 0 },
    };
    let mut message = route(ADD, CREATE | REPLACE, table, to, fixed);
    if let Some(neighbour) = neighbour {
        message = message.with(GATEWAY, &octets(neighbour));
    }
    match by {
        Some((device, _)) => message.with(DEVICE, &device.to_ne_bytes()),
        None => message,
    }
}

/// Deletes the route to `to`, of any type.
pub(crate) fn delete(table: u32, to: IpNet) -> Message {
    route(DELETE, 0, table, to, RouteHeader { scope: SCOPE_NOWHERE, kind: 0, flags: 0 })
}

struct RouteHeader {
    scope: u8,
    kind: u8,
    flags: u32,
}

fn route(verb: u16, flags: u16, table: u32, to: IpNet, fixed: RouteHeader) -> Message {
    let family = if matches!(to, IpNet::V4(_)) { libc::AF_INET } else { libc::AF_INET6 };
    let family = u8::try_from(family).expect("a family is a small number");
    let RouteHeader { scope, kind, flags: more } = fixed;
    let [a, b, c, d] = more.to_ne_bytes();
    let fixed = [family, to.prefix_len(), 0, 0, 0, STATIC, scope, kind, a, b, c, d];
    Message::new(verb, flags, &fixed).with(DESTINATION, &octets(to.network())).with(TABLE, &table.to_ne_bytes())
}
