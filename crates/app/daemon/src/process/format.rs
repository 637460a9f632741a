//! Makes a process enforce the cell's format level, which it learns with the configuration.
//!
//! A process states the level in its listing only after it enforces it and has recorded it durably. `mainstay upgrade finish`
//! waits for that.

use std::sync::Arc;

use agent::Journal;
use config::Settings;
use names::FormatRange;
use proto::release::Format;
use rpc::Server;
use world::World;

use super::membership::Membership;
use crate::home::Home;

/// For a control process. One without a store records the level in `home`.
pub fn follow(world: &World, settings: &Arc<Settings>, server: &Server, membership: &Membership, home: Option<Home>) {
    let (server, membership) = (server.clone(), membership.clone());
    settings.follow(world, move |settings| {
        let format = settings.format();
        if let Some(Err(error)) = home.as_ref().map(|home| home.note_format(format)) {
            tracing::error!(error = format!("{error:#}"), "cannot record the format level of the cell");
        }
        enforce(&server, &membership, format);
    });
}

/// For an agent process: records the level in its log.
pub fn record_in_log(world: &World, settings: &Arc<Settings>, journal: &Arc<Journal>) {
    let journal = Arc::clone(journal);
    settings.follow(world, move |settings| journal.raise_format(settings.format()));
}

/// For each node of an agent process: enforces the level that the log has.
pub fn follow_log(world: &World, journal: &Journal, server: &Server, membership: &Membership) {
    let (mut durable, server, membership) = (journal.format(), server.clone(), membership.clone());
    enforce(&server, &membership, *durable.borrow_and_update());
    world.spawn("format level", async move {
        while durable.changed().await.is_ok() {
            let format = *durable.borrow_and_update();
            enforce(&server, &membership, format);
        }
    });
}

fn enforce(server: &Server, membership: &Membership, format: Format) {
    // Also before the configuration has arrived, and with a log from before a conversion.
    let format = format.max(Format::PREVIOUS);
    server.require_format(format);
    membership.session.report(|listing| listing.speaks = FormatRange::in_cell(format));
}
