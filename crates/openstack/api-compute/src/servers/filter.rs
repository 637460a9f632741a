//! Server list filters: the semantics of the query parameters that [`params`](super::params) declares.

use std::collections::BTreeSet;

use api::list::FilterBudget;
use api::time::iso_micro;
use api::{Caller, Fault, RequestCx};
use regex::{Regex, RegexBuilder};
use servers::list::{Existence, ListEntry};
use servers::name_filter::{part_bits, pattern_bits};
use servers::{Server, ServerId};
use store::Reader;
use store::list_index::Search;
use world::Wall;

use super::order::{Field, SortOrder, TimeField};
use super::params::{Effect, PARAMS};
use crate::common::{self, all_values};
use crate::fault;

/// Limits on a pattern's length and on its compiled size in bytes.
const PATTERN_CHARS_MAX: usize = 255;
const PATTERN_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of patterns in one query. Compiling one can take milliseconds.
const PATTERNS_MAX: usize = 8;

/// Nova's statuses; any other is rejected since 2.38.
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

/// A parsed server list query.
pub(super) struct ServerQuery {
    /// Only this project.
    pub(super) project: Option<String>,
    /// Existing servers, deleted ones, or both.
    pub(super) existence: Existence,
    /// Only this server.
    pub(super) id: Option<ServerId>,
    /// Nothing can match.
    pub(super) matches_nothing: bool,
    /// The project that the caller may see, unless it is an administrator.
    confined: Option<String>,
    pub(super) filters: Vec<Filter>,
    pub(super) order: SortOrder,
}

pub(super) enum Filter {
    Name(Regex),
    Search(Search),
    Description(Regex),
    Address(Regex, bool),
    Status(Vec<String>),
    Is(Field, BTreeSet<String>),
    Since(Wall),
    Before(Wall),
    At(TimeField, TimePattern),
    DiskConfig(bool),
    Locked(bool),
    /// Tags; whether any one suffices; whether the match is negated.
    Tags(BTreeSet<String>, bool, bool),
    ConfigDrive(bool),
}

impl ServerQuery {
    pub(super) fn parse(cx: &RequestCx, caller: &Caller, pairs: &[(String, String)]) -> Result<ServerQuery, Fault> {
        let admin = caller.is_admin();
        let own = caller.project()?.to_string();
        common::require_role(caller, "reader", "os_compute_api:servers:index")?;
        let all = match common::last(pairs, "all_tenants") {
            None => false,
            Some("") => true,
            Some(word) => common::parse_flag(word)
                .ok_or_else(|| Fault::bad_request(format!("Unrecognized value '{word}' for all_tenants")))?,
        };
        if all && !admin {
            return Err(Fault::forbidden(
                "Policy doesn't allow os_compute_api:servers:index:get_all_tenants to be performed.",
            ));
        }
        let requested =
            common::last(pairs, "project_id").or_else(|| common::last(pairs, "tenant_id")).map(str::to_owned);
        let project = match requested {
            // Without `all_tenants` the caller's own project applies, even if another is named.
            Some(project) if all => Some(project),
            None if all => None,
            Some(_) | None => Some(own.clone()),
        };
        let confined = (!admin).then_some(own);
        let order = SortOrder::from_query(pairs, cx.microversion, admin)?;
        let existence = existence(cx, admin, pairs)?;
        let mut query =
            ServerQuery { project, existence, id: None, matches_nothing: false, confined, filters: Vec::new(), order };
        let mut budget = FilterBudget::default();
        for pair in pairs {
            query.add(cx, admin, pair, pairs, &mut budget)?;
        }
        let moment = |wanted: fn(&Filter) -> Option<Wall>| query.filters.iter().find_map(wanted);
        let since = moment(|filter| if let Filter::Since(moment) = filter { Some(*moment) } else { None });
        let before = moment(|filter| if let Filter::Before(moment) = filter { Some(*moment) } else { None });
        if since.zip(before).is_some_and(|(since, before)| before.is_before(since)) {
            return Err(Fault::bad_request("The value of changes-since must be less than or equal to changes-before."));
        }
        Ok(query)
    }

    fn add(
        &mut self,
        cx: &RequestCx,
        admin: bool,
        (name, value): &(String, String),
        pairs: &[(String, String)],
        budget: &mut FilterBudget,
    ) -> Result<(), Fault> {
        let version = cx.microversion;
        let effect = match PARAMS.iter().find(|known| known.name == name) {
            Some(known) if !known.is_usable(version, admin) => return Ok(()),
            Some(known) => known.effect,
            None if version.at_least(2, 75) => return Err(common::unexpected(name)),
            None => return Ok(()),
        };
        // These take all values of their parameter at once.
        let is_multivalued = matches!(effect, Effect::Status | Effect::Is(_));
        let is_filter = !matches!(effect, Effect::Scope | Effect::Id);
        if is_filter && !budget.admit(name, if is_multivalued { "" } else { value })? {
            return Ok(());
        }
        let filter = match effect {
            Effect::Scope => return Ok(()),
            Effect::Refused => return Err(Fault::bad_request(format!("Invalid filter field: {name}."))),
            Effect::Id => {
                match value.parse() {
                    Ok(id) => self.id = Some(id),
                    Err(_) => self.matches_nothing = true,
                }
                return Ok(());
            }
            Effect::Name => Filter::Name(pattern(value)?),
            Effect::Search => match Search::parse(value) {
                Some(search) => Filter::Search(search),
                None => return Ok(()),
            },
            Effect::Description => Filter::Description(pattern(value)?),
            Effect::Address { v6 } => Filter::Address(pattern(value)?, v6),
            Effect::Status => {
                let wanted: Vec<String> = all_values(pairs, name).map(str::to_ascii_uppercase).collect();
                let unknown = all_values(pairs, name).zip(&wanted).find(|(_, word)| !STATUSES.contains(&word.as_str()));
                if let Some((value, _)) = unknown.filter(|_| version.at_least(2, 38)) {
                    return Err(Fault::bad_request(format!("Invalid status value: {value}")));
                }
                Filter::Status(wanted)
            }
            Effect::Since => Filter::Since(parse_time(name, value)?),
            Effect::Before => Filter::Before(parse_time(name, value)?),
            Effect::Locked => Filter::Locked(parse_bool(name, value)?),
            Effect::Tags { any, not } => Filter::Tags(value.split(',').map(str::to_owned).collect(), any, not),
            Effect::ConfigDrive => Filter::ConfigDrive(parse_bool(name, value)?),
            Effect::At(moment) => Filter::At(moment, TimePattern::parse(value)),
            Effect::DiskConfig => match value.as_str() {
                "AUTO" => Filter::DiskConfig(true),
                "MANUAL" => Filter::DiskConfig(false),
                other => Filter::DiskConfig(parse_bool(name, other)?),
            },
            Effect::Is(field) => Filter::Is(field, all_values(pairs, name).map(str::to_owned).collect()),
        };
        self.filters.push(filter);
        let is_pattern = |it: &&Filter| {
            matches!(it, Filter::Name(_) | Filter::Search(_) | Filter::Description(_) | Filter::Address(..))
        };
        if self.filters.iter().filter(is_pattern).count() > PATTERNS_MAX {
            let text = format!("The query has more than {PATTERNS_MAX} regular expressions and searches. Send fewer.");
            return Err(Fault::bad_request(text));
        }
        Ok(())
    }

    /// Whether the server is in the query's project scope.
    pub(super) fn covers(&self, server: &Server) -> bool {
        let of = |project: &Option<String>| project.as_ref().is_none_or(|project| server.project.as_str() == project);
        of(&self.confined) && of(&self.project)
    }

    /// The hosts that the query filters by, if any.
    pub(super) fn hosts(&self) -> Option<BTreeSet<&str>> {
        let hosts = self.filters.iter().find_map(|filter| match filter {
            Filter::Is(Field::Host, hosts) => Some(hosts),
            Filter::Is(..)
            | Filter::Name(_)
            | Filter::Search(_)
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
        // Servers without a host are not in the host index.
        hosts.iter().map(|host| Some(host.as_str()).filter(|host| !host.is_empty())).collect()
    }

    /// The status, if the query filters by exactly one.
    pub(super) fn status(&self) -> Option<&str> {
        self.filters.iter().find_map(|filter| match filter {
            Filter::Status(wanted) if wanted.len() == 1 => wanted.first().map(String::as_str),
            Filter::Status(_)
            | Filter::Name(_)
            | Filter::Search(_)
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

    /// The filter bits that the name of every matching server has.
    pub(super) fn name_bits(&self) -> u128 {
        let names = self.filters.iter().filter_map(|it| if let Filter::Name(name) = it { Some(name) } else { None });
        let parts =
            self.filters.iter().filter_map(|it| if let Filter::Search(text) = it { text.only_name() } else { None });
        names.map(|name| pattern_bits(name.as_str())).chain(parts.map(part_bits)).fold(0, |all, bits| all | bits)
    }

    /// Whether a server can match, judging by its index entry alone.
    pub(super) fn may_match(&self, listed: &ListEntry<'_>) -> bool {
        !self.filters.iter().any(|filter| match filter {
            Filter::Name(pattern) => !pattern.is_match(listed.name),
            Filter::Search(search) => search.only_name().is_some() && !search.matches(listed.name, ""),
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

    pub(super) fn matches(&self, reader: &Reader<'_>, server: &Server) -> Result<bool, Fault> {
        if !self.covers(server) {
            return Ok(false);
        }
        for filter in &self.filters {
            if !filter.matches(reader, server)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Filter {
    fn matches(&self, reader: &Reader<'_>, server: &Server) -> Result<bool, Fault> {
        Ok(match self {
            Filter::Name(pattern) => pattern.is_match(&server.name),
            Filter::Search(search) => {
                search.matches(&server.name, &server.id.to_string())
                    || networks::search::server_has_address(reader, server.id.guest(), search)
                        .map_err(fault::network)?
            }
            Filter::Description(pattern) => pattern.is_match(server.description.as_deref().unwrap_or_default()),
            Filter::Address(pattern, v6) => {
                let ports = networks::ports_of(reader, server.id.guest()).map_err(fault::network)?;
                let mut addresses = ports.iter().flat_map(|(port, _)| &port.fixed_ips).map(|fixed| fixed.address);
                addresses.any(|address| address.is_ipv6() == *v6 && pattern.is_match(&address.to_string()))
            }
            Filter::Status(wanted) => wanted.iter().any(|status| status == server.status()),
            Filter::Is(field, wanted) => wanted.contains(&field.text(server)),
            // Clients see server timestamps with one-second resolution.
            Filter::Since(moment) => server.updated.as_secs() >= moment.as_secs(),
            Filter::Before(moment) => server.updated.as_secs() <= moment.as_secs(),
            Filter::At(moment, time) => moment.of(server).is_some_and(|moment| time.matches(moment)),
            Filter::DiskConfig(wanted) => server.auto_disk_config == *wanted,
            Filter::Locked(wanted) => server.locked.is_some() == *wanted,
            Filter::Tags(tags, any, not) => {
                let has = |tag: &String| server.tags.contains(tag);
                (if *any { server.tags.iter().any(|tag| tags.contains(tag)) } else { tags.iter().all(has) }) != *not
            }
            Filter::ConfigDrive(wanted) => server.config_drive == *wanted,
        })
    }
}

/// Selects existing or deleted servers. Deleted ones are listed on explicit request and in queries by time of change.
fn existence(cx: &RequestCx, admin: bool, pairs: &[(String, String)]) -> Result<Existence, Fault> {
    let has = |name: &str| pairs.iter().any(|(key, _)| key == name);
    let mut statuses = all_values(pairs, "status").peekable();
    if statuses.peek().is_some() && statuses.all(|status| status.eq_ignore_ascii_case("DELETED")) {
        let refused = || Fault::forbidden("Only administrators may list deleted instances");
        return admin.then_some(Existence::Deleted).ok_or_else(refused);
    }
    let changes = has("changes-since") || (cx.microversion.at_least(2, 66) && has("changes-before"));
    Ok(match common::last(pairs, "deleted").filter(|_| admin) {
        // As in Nova, any other value means false.
        Some(word) if common::parse_flag(word) == Some(true) => Existence::Deleted,
        Some(_) => Existence::Present,
        None if changes => Existence::All,
        None => Existence::Present,
    })
}

/// A full timestamp, or a prefix of one.
pub(super) struct TimePattern {
    full: Option<Wall>,
    prefix: String,
}

impl TimePattern {
    fn parse(text: &str) -> TimePattern {
        // An unescaped plus in a query arrives as a space.
        let full = api::time::parse(text).or_else(|| api::time::parse(&text.replace(' ', "+")));
        TimePattern { full, prefix: text.trim().replacen(' ', "T", 1) }
    }

    /// Whether the time matches, at the precision of the pattern.
    fn matches(&self, moment: Wall) -> bool {
        let is_fine = self.prefix.contains('.');
        match self.full {
            Some(full) if is_fine => full == moment,
            Some(full) => full.as_secs() == moment.as_secs(),
            None => iso_micro(moment).starts_with(&self.prefix),
        }
    }
}

/// Compiles an unanchored, case-insensitive pattern.
fn pattern(text: &str) -> Result<Regex, Fault> {
    let invalid = || Fault::bad_request(format!("The filter '{text}' is not a valid regular expression."));
    if text.chars().count() > PATTERN_CHARS_MAX {
        return Err(invalid());
    }
    RegexBuilder::new(text).case_insensitive(true).size_limit(PATTERN_BYTES_MAX).build().map_err(|_| invalid())
}

fn parse_time(name: &str, text: &str) -> Result<Wall, Fault> {
    // An unescaped plus in a query arrives as a space.
    let unescaped = text.replace(' ', "+");
    api::time::parse(text)
        .or_else(|| api::time::parse(&unescaped))
        .ok_or_else(|| Fault::bad_request(format!("Invalid filter field: {name}. '{text:.64}' is not a time.")))
}

fn parse_bool(name: &str, text: &str) -> Result<bool, Fault> {
    common::parse_flag(text).ok_or_else(|| Fault::bad_request(format!("Unrecognized value '{text}' for {name}")))
}

#[cfg(test)]
mod tests {
    use servers::name_filter::name_bits;

    use super::*;

    #[test]
    fn name_filter_never_hides_a_match() {
        let names =
            ["web-1", "WEB-12", "web.1", "we", "wb-1", "weeb-1", "web", "a web b", "Kiſs", "ΟΔΟΣ", "ẞßẞ", "网站一"];
        let patterns = r"web-1 ^web-1$ ^WEB web\.1 web.1 we?b-1 we*b-1 we+b-1 we+*b-1 we{0}b-1 web-1{0} web-1? web|we
            ^^web web$$ ^*web web$* (web)? web[-.]1 web-\d \bweb\b \<web\> (?-i)WEB kiss οδος οδοσ ßẞß ^网站一$ ^we$ w.*b-1";
        for text in patterns.split_whitespace() {
            let (compiled, bits) = (pattern(text).unwrap(), pattern_bits(text));
            let matching = Vec::from_iter(names.into_iter().filter(|name| compiled.is_match(name)));
            assert!(!matching.is_empty(), "{text}");
            for name in matching {
                assert_eq!(name_bits(name) & bits, bits, "{text} matches {name}");
            }
        }
        for (text, name) in [("EB-1", "web-12"), ("kiss", "Kiſs"), ("οδος", "ΟΔΟΣ"), ("ßẞß", "ẞßẞ")] {
            let search = Search::parse(text).unwrap();
            let bits = part_bits(search.only_name().unwrap());
            assert!(search.matches(name, "") && bits != 0 && name_bits(name) & bits == bits, "{text}");
        }
    }
}
