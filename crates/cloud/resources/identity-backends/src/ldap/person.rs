//! From an entry to a user, and the ways in which directories disable an account. Pure.

use auth::DomainId;
use identity::directory::{DirectoryUser, EnabledRule, LdapSettings};
use world::{TimeBounds, Wall};

use super::entry::{Entry, MODIFIED, SID};
use super::error::Refusal;

/// Active Directory's flags, of which this one disables the account.
pub(super) const ACCOUNT_CONTROL: &str = "userAccountControl";
pub(super) const ACCOUNT_DISABLED: i64 = 2;
/// Active Directory's expiry, in 100 ns since 1601.
const ACCOUNT_EXPIRES: &str = "accountExpires";
const TICKS_PER_SECOND: i64 = 10_000_000;
const SECONDS_FROM_1601_TO_1970: i64 = 11_644_473_600;
const PRIMARY_GROUP: &str = "primaryGroupID";
/// The lock of 389 Directory Server and FreeIPA.
const ACCOUNT_LOCK: &str = "nsAccountLock";
/// The lock of OpenLDAP's password policy. A time in the year 0 marks an administrator's lock.
const LOCKED_TIME: &str = "pwdAccountLockedTime";
const FAILURE_TIME: &str = "pwdFailureTime";
/// The expiry of a Unix account, in days since 1970.
const SHADOW_EXPIRE: &str = "shadowExpire";
const SECONDS_PER_DAY: i64 = 86_400;
/// Expiries as a generalized time: of FreeIPA and MIT Kerberos, OpenLDAP's password policy, and eDirectory.
const END_TIMES: [&str; 3] = ["krbPrincipalExpiration", "pwdEndTime", "loginExpirationTime"];
/// The lock of eDirectory.
const LOGIN_DISABLED: &str = "loginDisabled";

/// The attributes to request for a user. No password attribute is among them.
pub(super) fn list_attributes(settings: &LdapSettings) -> Vec<String> {
    let state =
        [ACCOUNT_CONTROL, ACCOUNT_EXPIRES, ACCOUNT_LOCK, LOCKED_TIME, FAILURE_TIME, SHADOW_EXPIRE, LOGIN_DISABLED];
    let mut names = vec![settings.users.id.clone(), settings.users.name.clone()];
    names.extend(
        [&settings.mail, &settings.users.description, &settings.enabled.attribute].into_iter().flatten().cloned(),
    );
    names.extend(
        ["uid", SID, PRIMARY_GROUP].into_iter().chain(state).chain(END_TIMES).chain(MODIFIED).map(str::to_owned),
    );
    names.sort_by_key(|name| name.to_ascii_lowercase());
    names.dedup_by_key(|name| name.to_ascii_lowercase());
    names
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AccountState {
    Enabled,
    /// By this attribute.
    Disabled(String),
    /// The configured attribute is hidden from the bind account.
    Unreadable,
    /// It has expired only if an unconfirmed jump of the clock was right.
    Undecided,
}

/// A user, with the values by which groups refer to it.
#[derive(Clone, Debug)]
pub(super) struct Person {
    pub(super) user: DirectoryUser,
    pub(super) state: AccountState,
    pub(super) dn: String,
    pub(super) local_id: String,
    /// Its Unix name.
    pub(super) uid: String,
    /// The SID of its primary group, whose entry does not list it.
    pub(super) primary_group: Option<Vec<u8>>,
    pub(super) modified: u64,
}

impl Person {
    pub(super) fn parse(
        entry: &Entry,
        domain: &DomainId,
        settings: &LdapSettings,
        time: &TimeBounds,
    ) -> Result<Person, Refusal> {
        let name = entry.read_name(&settings.users.name)?;
        let local_id = entry.read_local_id(&settings.users.id)?;
        let state = read_state(entry, &settings.enabled, time);
        Ok(Person {
            uid: entry.read_name("uid").unwrap_or_else(|_| name.clone()),
            user: DirectoryUser {
                id: identity::external::user_id(domain, &local_id),
                name,
                email: entry.read_free_text(settings.mail.as_ref()),
                description: entry.read_free_text(settings.users.description.as_ref()),
                enabled: match state {
                    AccountState::Enabled => Some(true),
                    AccountState::Disabled(_) => Some(false),
                    AccountState::Unreadable | AccountState::Undecided => None,
                },
            },
            state,
            dn: entry.dn.clone(),
            local_id,
            primary_group: read_primary_group(entry),
            modified: entry.read_modified(),
        })
    }
}

/// The user's SID, with the group's relative id in place of its own.
fn read_primary_group(entry: &Entry) -> Option<Vec<u8>> {
    let relative_id = u32::try_from(entry.number(PRIMARY_GROUP)?).ok()?;
    let (domain, _) = entry.values(SID).first()?.split_last_chunk::<4>()?;
    Some([domain, &relative_id.to_le_bytes()].concat())
}

fn read_state(entry: &Entry, rule: &EnabledRule, time: &TimeBounds) -> AccountState {
    let configured = apply_rule(entry, rule);
    match find_lock(entry).or_else(|| find_expiry(entry, time.earliest())) {
        Some(attribute) => AccountState::Disabled(attribute.to_owned()),
        None if configured == AccountState::Enabled && find_expiry(entry, time.latest()).is_some() => {
            AccountState::Undecided
        }
        None => configured,
    }
}

/// The attribute with which an administrator has locked the account. A lockout after wrong passwords does not count:
/// any client could cause it, and so revoke the person's credentials.
fn find_lock(entry: &Entry) -> Option<&'static str> {
    let is_manual = |time: &str| time.starts_with("0000") || entry.values(FAILURE_TIME).is_empty();
    let locks = [
        (ACCOUNT_CONTROL, entry.number(ACCOUNT_CONTROL).is_some_and(|flags| flags & ACCOUNT_DISABLED != 0)),
        (ACCOUNT_LOCK, entry.text(ACCOUNT_LOCK).is_some_and(world::boolean::is_true)),
        (LOGIN_DISABLED, entry.text(LOGIN_DISABLED).is_some_and(world::boolean::is_true)),
        (LOCKED_TIME, entry.text(LOCKED_TIME).is_some_and(is_manual)),
    ];
    locks.into_iter().find_map(|(attribute, is_locked)| is_locked.then_some(attribute))
}

/// The attribute by which the account has expired at `now`. As a number, 0 and -1 mean never.
fn find_expiry(entry: &Entry, now: Wall) -> Option<&'static str> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let read = |attribute: &str| entry.number(attribute).filter(|value| *value > 0);
    if read(ACCOUNT_EXPIRES).is_some_and(|ticks| ticks / TICKS_PER_SECOND - SECONDS_FROM_1601_TO_1970 <= now) {
        return Some(ACCOUNT_EXPIRES);
    }
    if read(SHADOW_EXPIRE).is_some_and(|day| day <= now / SECONDS_PER_DAY) {
        return Some(SHADOW_EXPIRE);
    }
    END_TIMES.into_iter().find(|name| entry.text(name).and_then(parse_time).is_some_and(|end| end > 0 && end <= now))
}

/// The seconds since 1970 of a generalized time. Servers store these attributes in UTC.
fn parse_time(text: &str) -> Option<i64> {
    let format = time::macros::format_description!("[year][month][day][hour][minute][second]");
    Some(time::PrimitiveDateTime::parse(text.get(..14)?, format).ok()?.assume_utc().unix_timestamp())
}

fn apply_rule(entry: &Entry, rule: &EnabledRule) -> AccountState {
    let Some(attribute) = &rule.attribute else { return AccountState::Enabled };
    let value = entry.text(attribute).unwrap_or(&rule.default);
    let mask = i64::from(rule.mask);
    let is_enabled = match value.parse::<i64>() {
        Ok(flags) if mask != 0 => flags & mask != mask,
        Err(_) if mask != 0 => return AccountState::Unreadable,
        Ok(number) => (number != 0) != rule.is_inverted,
        Err(_) => world::boolean::is_true(value) != rule.is_inverted,
    };
    match entry.text(attribute) {
        _ if is_enabled => AccountState::Enabled,
        Some(_) => AccountState::Disabled(attribute.clone()),
        None => AccountState::Disabled(format!("{attribute}, which is absent, so user_enabled_default applies")),
    }
}
