//! Which servers a list holds: what a query means by the parameters that [`params`](super::params) declares.

use std::collections::BTreeSet;

use api::time::iso_micro;
use api::{Caller, Fault, RequestCx};
use regex::{Regex, RegexBuilder};
use servers::list::{Listed, Which};
use servers::{Server, ServerId};
use store::Reader;
use world::Wall;

use super::order::{Field, Moment, Order};
use super::params::{Effect, KNOWN};
use crate::common::{self, every};
use crate::fault;

/// The longest pattern that is compiled; a compiled one may take this many bytes.
const PATTERN_CHARS_MAX: usize = 255;
const PATTERN_BYTES_MAX: usize = 64 * 1024;

/// Statuses that Nova knows; one that is none of these is refused since 2.38.
const STATUSES: [&str; 20] = [
    "ACTIVE",
    "BUILD",
    "DELETED",
    "ERROR",
    "HARD_REBOOT",
    "MIGRATING",
    "PASSWORD",
    "PAUSED",
    "REBOOT",
    "REBUILD",
    "RESCUE",
    "RESIZE",
    "REVERT_RESIZE",
    "SHELVED",
    "SHELVED_OFFLOADED",
    "SHUTOFF",
    "SOFT_DELETED",
    "SUSPENDED",
    "UNKNOWN",
    "VERIFY_RESIZE",
];

/// What a client wants to see.
pub(super) struct Wish {
    /// Only this project.
    pub(super) project: Option<String>,
    /// Whether it is those that exist, or that were deleted.
    pub(super) which: Which,
    /// Only this server.
    pub(super) id: Option<ServerId>,
    /// Nothing can match.
    pub(super) nothing: bool,
    /// The project that the caller may see, unless it is an administrator.
    confined: Option<String>,
    filters: Vec<Filter>,
    pub(super) order: Order,
}

enum Filter {
    Name(Regex),
    Description(Regex),
    Address(Regex, bool),
    Status(Vec<String>),
    Is(Field, Vec<String>),
    Since(Wall),
    Before(Wall),
    At(Moment, Time),
    DiskConfig(bool),
    Locked(bool),
    /// Tags; whether one of them is enough; whether it is the others that are wanted.
    Tags(Vec<String>, bool, bool),
    ConfigDrive(bool),
}

impl Wish {
    pub(super) fn parse(cx: &RequestCx, caller: &Caller, pairs: &[(String, String)]) -> Result<Wish, Fault> {
        let admin = caller.is_admin();
        let own = caller.project()?.to_string();
        if !admin && !caller.has_role("reader") {
            return Err(Fault::forbidden("Policy doesn't allow os_compute_api:servers:index to be performed."));
        }
        let all = match common::last(pairs, "all_tenants") {
            None => false,
            Some("") => true,
            Some(word) => common::truth(word)
                .ok_or_else(|| Fault::bad_request(format!("Unrecognized value '{word}' for all_tenants")))?,
        };
        if all && !admin {
            return Err(Fault::forbidden(
                "Policy doesn't allow os_compute_api:servers:index:get_all_tenants to be performed.",
            ));
        }
        let asked = common::last(pairs, "project_id").or_else(|| common::last(pairs, "tenant_id")).map(str::to_owned);
        let project = match asked {
            // Without `all_tenants` the caller's own project is meant, whichever is named.
            Some(project) if all => Some(project),
            None if all => None,
            Some(_) | None => Some(own.clone()),
        };
        let confined = (!admin).then_some(own);
        let order = Order::asked(pairs, cx.microversion, admin)?;
        let which = which(cx, admin, pairs)?;
        let mut wish = Wish { project, which, id: None, nothing: false, confined, filters: Vec::new(), order };
        for pair in pairs {
            wish.add(cx, admin, pair, pairs)?;
        }
        let moment = |wanted: fn(&Filter) -> Option<Wall>| wish.filters.iter().find_map(wanted);
        let since = moment(|filter| if let Filter::Since(moment) = filter { Some(*moment) } else { None });
        let before = moment(|filter| if let Filter::Before(moment) = filter { Some(*moment) } else { None });
        if since.zip(before).is_some_and(|(since, before)| since > before) {
            return Err(Fault::bad_request("The value of changes-since must be less than or equal to changes-before."));
        }
        Ok(wish)
    }

    fn add(
        &mut self,
        cx: &RequestCx,
        admin: bool,
        (name, value): &(String, String),
        pairs: &[(String, String)],
    ) -> Result<(), Fault> {
        let version = cx.microversion;
        let effect = match KNOWN.iter().find(|known| known.name == name) {
            Some(known) if !known.is_usable(version, admin) => return Ok(()),
            Some(known) => known.effect,
            None if version.at_least(2, 75) => return Err(common::unexpected(name)),
            None => return Ok(()),
        };
        let filter = match effect {
            Effect::Frame => return Ok(()),
            Effect::Refused => return Err(Fault::bad_request(format!("Invalid filter field: {name}."))),
            Effect::Id => {
                match value.parse() {
                    Ok(id) => self.id = Some(id),
                    Err(_) => self.nothing = true,
                }
                return Ok(());
            }
            Effect::Name => Filter::Name(pattern(value)?),
            Effect::Description => Filter::Description(pattern(value)?),
            Effect::Address { v6 } => Filter::Address(pattern(value)?, v6),
            Effect::Status => {
                let wanted: Vec<String> = every(pairs, name).map(str::to_ascii_uppercase).collect();
                if version.at_least(2, 38) && wanted.iter().any(|word| !STATUSES.contains(&word.as_str())) {
                    return Err(Fault::bad_request(format!("Invalid status value: {value}")));
                }
                Filter::Status(wanted)
            }
            Effect::Since => Filter::Since(moment(name, value)?),
            Effect::Before => Filter::Before(moment(name, value)?),
            Effect::Locked => Filter::Locked(word(name, value)?),
            Effect::Tags { any, not } => Filter::Tags(value.split(',').map(str::to_owned).collect(), any, not),
            Effect::ConfigDrive => Filter::ConfigDrive(word(name, value)?),
            Effect::At(moment) => Filter::At(moment, Time::parse(value)),
            Effect::DiskConfig => match value.as_str() {
                "AUTO" => Filter::DiskConfig(true),
                "MANUAL" => Filter::DiskConfig(false),
                other => Filter::DiskConfig(word(name, other)?),
            },
            Effect::Is(field) => Filter::Is(field, every(pairs, name).map(str::to_owned).collect()),
        };
        self.filters.push(filter);
        Ok(())
    }

    /// Whether the server is among those that are filtered at all.
    pub(super) fn covers(&self, server: &Server) -> bool {
        let of = |project: &Option<String>| project.as_ref().is_none_or(|project| server.project.as_str() == project);
        of(&self.confined) && of(&self.project)
    }

    /// The hosts that a server can be on, if that is asked for.
    pub(super) fn hosts(&self) -> Option<BTreeSet<&str>> {
        let hosts = self.filters.iter().find_map(|filter| match filter {
            Filter::Is(Field::Host, hosts) => Some(hosts),
            Filter::Is(..)
            | Filter::Name(_)
            | Filter::Description(_)
            | Filter::Address(..)
            | Filter::Status(_)
            | Filter::Since(_)
            | Filter::Before(_)
            | Filter::At(..)
            | Filter::DiskConfig(_)
            | Filter::Locked(_)
            | Filter::Tags(..)
            | Filter::ConfigDrive(_) => None,
        })?;
        // Servers without a host are in no index of hosts.
        hosts.iter().map(|host| Some(host.as_str()).filter(|host| !host.is_empty())).collect()
    }

    /// The status, if servers of exactly one are meant.
    pub(super) fn status(&self) -> Option<&str> {
        self.filters.iter().find_map(|filter| match filter {
            Filter::Status(wanted) if wanted.len() == 1 => wanted.first().map(String::as_str),
            Filter::Status(_)
            | Filter::Name(_)
            | Filter::Description(_)
            | Filter::Address(..)
            | Filter::Is(..)
            | Filter::Since(_)
            | Filter::Before(_)
            | Filter::At(..)
            | Filter::DiskConfig(_)
            | Filter::Locked(_)
            | Filter::Tags(..)
            | Filter::ConfigDrive(_) => None,
        })
    }

    /// Whether a server of which no more is known can be meant.
    pub(super) fn admits(&self, listed: &Listed<'_>) -> bool {
        !self.filters.iter().any(|filter| match filter {
            Filter::Name(pattern) => !pattern.is_match(listed.name),
            Filter::Since(moment) => listed.deleted.is_some_and(|deleted| deleted.as_secs() < moment.as_secs()),
            Filter::Before(moment) => listed.deleted.is_some_and(|deleted| deleted.as_secs() > moment.as_secs()),
            Filter::Description(_)
            | Filter::Address(..)
            | Filter::Status(_)
            | Filter::Is(..)
            | Filter::At(..)
            | Filter::DiskConfig(_)
            | Filter::Locked(_)
            | Filter::Tags(..)
            | Filter::ConfigDrive(_) => false,
        })
    }

    pub(super) fn wants(&self, reader: &Reader<'_>, server: &Server) -> Result<bool, Fault> {
        if !self.covers(server) {
            return Ok(false);
        }
        for filter in &self.filters {
            if !filter.fits(reader, server)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Filter {
    fn fits(&self, reader: &Reader<'_>, server: &Server) -> Result<bool, Fault> {
        Ok(match self {
            Filter::Name(pattern) => pattern.is_match(&server.name),
            Filter::Description(pattern) => pattern.is_match(server.description.as_deref().unwrap_or_default()),
            Filter::Address(pattern, v6) => {
                let ports = networks::ports_of(reader, server.id.guest()).map_err(fault::network)?;
                let mut addresses = ports.iter().flat_map(|(port, _)| &port.fixed_ips).map(|fixed| fixed.address);
                addresses.any(|address| address.is_ipv6() == *v6 && pattern.is_match(&address.to_string()))
            }
            Filter::Status(wanted) => wanted.iter().any(|status| status == server.status()),
            Filter::Is(field, wanted) => wanted.contains(&field.text(server)),
            // Clients know the times of servers to the second.
            Filter::Since(moment) => server.updated.as_secs() >= moment.as_secs(),
            Filter::Before(moment) => server.updated.as_secs() <= moment.as_secs(),
            Filter::At(moment, time) => moment.of(server).is_some_and(|moment| time.fits(moment)),
            Filter::DiskConfig(wanted) => server.auto_disk_config == *wanted,
            Filter::Locked(wanted) => server.locked.is_some() == *wanted,
            Filter::Tags(tags, any, not) => {
                let has = |tag: &String| server.tags.contains(tag);
                (if *any { tags.iter().any(has) } else { tags.iter().all(has) }) != *not
            }
            Filter::ConfigDrive(wanted) => server.config_drive == *wanted,
        })
    }
}

/// Which servers a query is about. Deleted ones are listed for those who ask for them, and for those who ask what has changed.
fn which(cx: &RequestCx, admin: bool, pairs: &[(String, String)]) -> Result<Which, Fault> {
    let has = |name: &str| pairs.iter().any(|(there, _)| there == name);
    let mut statuses = every(pairs, "status").peekable();
    if statuses.peek().is_some() && statuses.all(|status| status.eq_ignore_ascii_case("DELETED")) {
        let refused = || Fault::forbidden("Only administrators may list deleted instances");
        return admin.then_some(Which::Deleted).ok_or_else(refused);
    }
    let changes = has("changes-since") || (cx.microversion.at_least(2, 66) && has("changes-before"));
    Ok(match common::last(pairs, "deleted").filter(|_| admin) {
        // As with Nova, any other word is a no.
        Some(word) if common::truth(word) == Some(true) => Which::Deleted,
        Some(_) => Which::Present,
        None if changes => Which::All,
        None => Which::Present,
    })
}

/// A time as people write it: whole, or from its beginning on.
struct Time {
    whole: Option<Wall>,
    start: String,
}

impl Time {
    fn parse(text: &str) -> Time {
        // A plus in a query that was not escaped arrives as a space.
        let whole = api::time::parse(text).or_else(|| api::time::parse(&text.replace(' ', "+")));
        Time { whole, start: text.trim().replacen(' ', "T", 1) }
    }

    /// Whether it is this moment, as far as it says.
    fn fits(&self, moment: Wall) -> bool {
        let is_fine = self.start.contains('.');
        match self.whole {
            Some(whole) if is_fine => whole == moment,
            Some(whole) => whole.as_secs() == moment.as_secs(),
            None => iso_micro(moment).starts_with(&self.start),
        }
    }
}

/// A pattern that is found anywhere, whatever its case.
fn pattern(text: &str) -> Result<Regex, Fault> {
    let wrong = || Fault::bad_request(format!("The filter '{text}' is not a valid regular expression."));
    if text.chars().count() > PATTERN_CHARS_MAX {
        return Err(wrong());
    }
    RegexBuilder::new(text).case_insensitive(true).size_limit(PATTERN_BYTES_MAX).build().map_err(|_| wrong())
}

fn moment(name: &str, text: &str) -> Result<Wall, Fault> {
    // A plus in a query that was not escaped arrives as a space.
    let mended = text.replace(' ', "+");
    api::time::parse(text)
        .or_else(|| api::time::parse(&mended))
        .ok_or_else(|| Fault::bad_request(format!("Invalid filter field: {name}. '{text:.64}' is not a time.")))
}

fn word(name: &str, text: &str) -> Result<bool, Fault> {
    common::truth(text).ok_or_else(|| Fault::bad_request(format!("Unrecognized value '{text}' for {name}")))
}
