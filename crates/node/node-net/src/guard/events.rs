//! Notices that rules were deleted from a table of the overlay, as by `nft flush ruleset`.

use std::io;
use std::sync::Weak;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};

use super::Guard;

const TABLE_PREFIX: &[u8] = b"mainstay_";
/// The length, type, flags, sequence number and sender of a netlink message.
const HEADER_BYTES: usize = 16;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Restores the table after each such event, on a separate thread. That ends at the first event after `guard` is dropped.
#[expect(clippy::disallowed_methods, reason = "retries on a thread of its own")]
pub(crate) fn watch(guard: Weak<Guard>) -> io::Result<()> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(NETFILTER))?;
    bind(&socket, &SocketAddrNetlink::new(0, 1 << (libc::NFNLGRP_NFTABLES - 1)))?;
    let follow = move || {
        let mut buffer = vec![0; 65_536];
        while guard.strong_count() > 0 {
            let mut deletion = match recv(&socket, &mut buffer[..], RecvFlags::empty()) {
                Ok((length, _)) => find_deletion(&buffer[..length]),
                Err(Errno::INTR) => None,
                // An overflow may have lost such an event.
                Err(Errno::NOBUFS) => Some(Deletion::Table),
                Err(error) => {
                    tracing::warn!(%error, "the host's nftables rules are no longer monitored");
                    return;
                }
            };
            // The inspection also covers the events so far.
            loop {
                deletion = match recv(&socket, &mut buffer[..], RecvFlags::DONTWAIT) {
                    Ok((length, _)) => deletion.max(find_deletion(&buffer[..length])),
                    Err(Errno::NOBUFS) => Some(Deletion::Table),
                    Err(_) => break,
                };
            }
            let Some(deletion) = deletion else { continue };
            while let Some(Err(error)) = guard.upgrade().map(|guard| guard.restore(deletion == Deletion::Table)) {
                tracing::warn!(%error, "cannot restore the rules of the overlay");
                std::thread::sleep(RETRY_PAUSE);
            }
        }
    };
    std::thread::Builder::new().name("host rules".into()).spawn(follow).map(drop)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Deletion {
    /// The agent causes this too, when it writes its chains.
    Rule,
    Table,
}

/// The widest deletion in such a table that these netlink messages report.
fn find_deletion(mut messages: &[u8]) -> Option<Deletion> {
    let mut widest = None;
    while let Some(&[l0, l1, l2, l3, t0, t1, ..]) = messages.first_chunk::<HEADER_BYTES>() {
        let length = (u32::from_ne_bytes([l0, l1, l2, l3]) as usize).clamp(HEADER_BYTES, messages.len());
        // The high byte is the subsystem.
        let deletion = match i32::from(u16::from_ne_bytes([t0, t1]) & 0xff) {
            libc::NFT_MSG_DELTABLE => Some(Deletion::Table),
            libc::NFT_MSG_DELRULE => Some(Deletion::Rule),
            _ => None,
        };
        let names_table = || messages[..length].windows(TABLE_PREFIX.len()).any(|text| text == TABLE_PREFIX);
        widest = widest.max(deletion.filter(|_| names_table()));
        messages = messages.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    widest
}
