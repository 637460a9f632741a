//! Connections to real servers, through `ldap3`.

use std::io;
use std::panic::AssertUnwindSafe;

use async_trait::async_trait;
use futures_util::FutureExt;
use futures_util::future::{AbortHandle, abortable, join};
use identity::directory::{Aliases, LdapSettings, ServerUrl};
use ldap3::asn1::StructureTag;
use ldap3::controls::{Control, ControlType, PagedResults};
use ldap3::{DerefAliases, Ldap, LdapConnAsync, LdapConnSettings, Scope, SearchOptions, StdStream};
use tokio::net::UnixStream;
use world::World;

use super::entry::{Attribute, Entry, LIST_BYTES_MAX};
use super::error::ServerError;
use super::protocol::{Connection, Connector, Page, Search};
use super::transport;

pub(super) struct NetworkConnector {
    pub(super) world: World,
}

#[async_trait]
impl Connector for NetworkConnector {
    async fn connect(&self, settings: &LdapSettings, server: &ServerUrl) -> Result<Box<dyn Connection>, ServerError> {
        let stream = transport::connect(settings, server).await?;
        let failed = |error: io::Error| ServerError::Connection(error.to_string());
        let (near, far) = UnixStream::pair().map_err(failed)?;
        let through_relay = LdapConnSettings::new().set_std_stream(StdStream::Unix(near.into_std().map_err(failed)?));
        let (driver, ldap) =
            Box::pin(LdapConnAsync::with_settings(through_relay, "ldapi:///")).await.map_err(to_lost)?;
        let driving = Box::pin(contain_panic(async { driver.drive().await.map_err(to_lost) }));
        let (task, abort) = abortable(join(driving, Box::pin(transport::relay(stream, far))));
        // The pending request reports the end of the connection.
        self.world.spawn("ldap connection", task.map(drop));
        let aliases = match settings.aliases {
            Aliases::Never => DerefAliases::Never,
            Aliases::Searching => DerefAliases::Searching,
            Aliases::Finding => DerefAliases::Finding,
            Aliases::Always => DerefAliases::Always,
        };
        let page_size = i32::try_from(settings.page_size).unwrap_or(i32::MAX);
        Ok(Box::new(NetworkConnection { ldap, abort, aliases, page_size }))
    }
}

struct NetworkConnection {
    ldap: Ldap,
    abort: AbortHandle,
    aliases: DerefAliases,
    page_size: i32,
}

impl Drop for NetworkConnection {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

#[async_trait]
impl Connection for NetworkConnection {
    async fn bind(&mut self, dn: &str, password: &str) -> Result<(), ServerError> {
        let result = contain_panic(async { self.ldap.simple_bind(dn, password).await.map_err(to_lost) }).await?;
        match result.rc {
            0 => Ok(()),
            code => Err(ServerError::Bind { dn: dn.to_owned(), code, text: shorten(&result.text) }),
        }
    }

    async fn search(&mut self, search: &Search) -> Result<Page, ServerError> {
        contain_panic(self.read_page(search)).await
    }
}

impl NetworkConnection {
    async fn read_page(&mut self, search: &Search) -> Result<Page, ServerError> {
        if search.scope != Scope::Base {
            self.ldap.with_controls(PagedResults { size: self.page_size, cookie: search.cookie.clone() });
        }
        self.ldap.with_search_options(SearchOptions::new().deref(self.aliases));
        let started = self.ldap.streaming_search(&search.base, search.scope, &search.filter, search.attributes.clone());
        let mut stream = started.await.map_err(to_lost)?;
        let mut entries = Vec::new();
        let mut bytes = 0;
        while let Some(item) = stream.next().await.map_err(to_lost)? {
            // Active Directory refers to its other partitions in every search of a domain's root.
            if item.is_ref() || item.is_intermediate() {
                continue;
            }
            let entry = decode_entry(item.0).ok_or(ServerError::Malformed)?;
            bytes += entry.weigh();
            // A server may ignore the page size.
            if bytes > LIST_BYTES_MAX {
                return Err(ServerError::TooLarge);
            }
            entries.push(entry);
        }
        let result = stream.finish().await;
        if result.rc != 0 {
            return Err(ServerError::Search {
                base: search.base.clone(),
                code: result.rc,
                text: shorten(&result.text),
            });
        }
        let paging = result.ctrls.iter().find(|control| matches!(control, Control(Some(ControlType::PagedResults), _)));
        Ok(Page { entries, cookie: paging.map(|control| control.1.parse::<PagedResults>().cookie).unwrap_or_default() })
    }
}

/// `ldap3`'s own decoder panics on unexpected input, and treats a binary id as text if it happens to be valid UTF-8.
fn decode_entry(tag: StructureTag) -> Option<Entry> {
    let split = |tag: StructureTag| {
        let [name, items] = <[StructureTag; 2]>::try_from(tag.expect_constructed()?).ok()?;
        Some((String::from_utf8(name.expect_primitive()?).ok()?, items.expect_constructed()?))
    };
    let decode_attribute = |tag: StructureTag| {
        let (name, values) = split(tag)?;
        Some(Attribute { name, values: values.into_iter().map(StructureTag::expect_primitive).collect::<Option<_>>()? })
    };
    let (dn, attributes) = split(tag)?;
    Some(Entry { dn, attributes: attributes.into_iter().map(decode_attribute).collect::<Option<_>>()? })
}

/// `ldap3` panics on some malformed responses, which must not end the directory's background task.
async fn contain_panic<T>(call: impl Future<Output = Result<T, ServerError>>) -> Result<T, ServerError> {
    AssertUnwindSafe(call).catch_unwind().await.unwrap_or(Err(ServerError::Malformed))
}

/// The error describes only `ldap3`'s internal channels, and can contain the request with its password.
fn to_lost(_: ldap3::LdapError) -> ServerError {
    ServerError::Connection("it was closed before the response was complete".to_owned())
}

fn shorten(message: &str) -> String {
    format!("{:.200}", message.trim_end_matches(['\0', '\n']))
}
