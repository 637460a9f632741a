//! Servers and everything below one server's path.

mod action;
mod actions;
mod consoles;
mod create;
mod diagnostics;
mod failure;
mod filter;
mod interfaces;
mod list;
mod metadata;
mod migrations;
mod order;
mod params;
mod parts;
mod records;
mod render;
mod request;
mod restore;
mod scan;
mod tags;
mod volumes;

use std::sync::Arc;

use ::servers::Server;
use ::volumes::Attachment;
use api::{Dialect, Repeat, ReplayPath, Routes};
use store::Record;

use crate::Compute;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/servers", list::brief)
        .post("/servers", create::create, Repeat::creates_custom(Server::TABLE))
        .replay("/servers", create::replay)
        .get("/servers/detail", list::detail)
        .get("/servers/{id}", records::show)
        .put("/servers/{id}", records::update)
        .delete("/servers/{id}", records::delete)
        .post("/servers/{id}/action", action::run_action, Repeat::custom())
        .takes(Some(action::BODY), None)
        .replay("/servers/{id}/action", action::replay)
        .get("/servers/{id}/metadata", metadata::list)
        .post("/servers/{id}/metadata", metadata::merge, Repeat::updates(ReplayPath::Same))
        .put("/servers/{id}/metadata", metadata::replace)
        .get("/servers/{id}/metadata/{key}", metadata::show)
        .put("/servers/{id}/metadata/{key}", metadata::set)
        .delete("/servers/{id}/metadata/{key}", metadata::remove)
        .get("/servers/{id}/tags", tags::list)
        .put("/servers/{id}/tags", tags::replace)
        .delete("/servers/{id}/tags", tags::clear)
        .get("/servers/{id}/tags/{tag}", tags::check)
        .put("/servers/{id}/tags/{tag}", tags::add)
        .delete("/servers/{id}/tags/{tag}", tags::remove)
        .get("/servers/{id}/os-instance-actions", actions::list)
        .get("/servers/{id}/os-instance-actions/{request}", actions::show)
        .get("/servers/{id}/ips", parts::addresses)
        .get("/servers/{id}/ips/{label}", parts::addresses_on)
        .get("/servers/{id}/os-interface", interfaces::list)
        .post("/servers/{id}/os-interface", interfaces::attach, Repeat::custom())
        .replay("/servers/{id}/os-interface", interfaces::replay)
        .get("/servers/{id}/os-interface/{port}", interfaces::show)
        .delete("/servers/{id}/os-interface/{port}", interfaces::detach)
        .get("/servers/{id}/os-security-groups", parts::security_groups)
        .get("/servers/{id}/os-volume_attachments", volumes::list)
        .post("/servers/{id}/os-volume_attachments", volumes::attach, Repeat::creates_custom(Attachment::TABLE))
        .replay("/servers/{id}/os-volume_attachments", volumes::replay)
        .get("/servers/{id}/os-volume_attachments/{volume}", volumes::show)
        .put("/servers/{id}/os-volume_attachments/{volume}", volumes::update)
        .delete("/servers/{id}/os-volume_attachments/{volume}", volumes::detach)
        .get("/servers/{id}/migrations", migrations::list)
        .get("/servers/{id}/migrations/{number}", migrations::show)
        .delete("/servers/{id}/migrations/{number}", migrations::abort)
        .post("/servers/{id}/migrations/{number}/action", migrations::force, Repeat::custom())
        .replay("/servers/{id}/migrations/{number}/action", migrations::replay_force)
        .get("/servers/{id}/diagnostics", diagnostics::show)
        .post("/servers/{id}/remote-consoles", consoles::create, Repeat::custom())
        .replay("/servers/{id}/remote-consoles", consoles::replay)
        .get("/servers/{id}/mainstay-protection", parts::protection)
        .get("/servers/{id}/os-server-password", parts::password)
        .delete("/servers/{id}/os-server-password", parts::clear_password)
        .get("/os-migrations", migrations::all)
}
