//! The documents that the metadata service serves to a port.
//!
//! A node holds those of every port, and reads them only when it sets up a network. So they are packed into one
//! allocation, and the parts that repeat the guest's specification can refer to it. From format 3, a command may carry
//! the packed form too, without such references (`PortState.packed_metadata`).

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::guest::GuestSpec;
use crate::message::{Result, decode_error};
use crate::packed::{put_varint, put_with_length, take_varint, take_with_length};

/// The paths that every port has. Each is stored and sent as its index, so this list must not change.
const COMMON_PATHS: [&str; 11] = [
    "openstack/latest/meta_data.json",
    "openstack/latest/network_data.json",
    "openstack/latest/vendor_data.json",
    "openstack/latest/vendor_data2.json",
    "openstack/latest/password",
    "latest/meta-data/instance-id",
    "latest/meta-data/hostname",
    "latest/meta-data/local-hostname",
    "latest/meta-data/instance-type",
    "latest/meta-data/placement/availability-zone",
    "latest/meta-data/local-ipv4",
];
/// In place of such an index: the path follows.
const OTHER_PATH: u8 = u8::MAX;
/// In place of the index of a source: the document refers to none.
const NO_SOURCE: u8 = u8::MAX;
/// Enough for the documents of a server without user data.
const DOCUMENTS_BYTES_USUAL: usize = 2048;
/// Shorter documents are not compared with the sources.
const SHARED_BYTES_MIN: usize = 32;

/// Metadata service documents, by path without the leading slash.
#[derive(Clone, Default)]
pub struct Documents {
    /// For each document: its path, the start of its content, and the source and offset at which the content continues.
    packed: Box<[u8]>,
    /// The specification with the sources. The guest may have a newer one by now.
    guest: Option<Arc<GuestSpec>>,
}

/// The parts of a specification that documents repeat.
fn sources(guest: &GuestSpec) -> [&[u8]; 3] {
    [guest.meta_data.as_bytes(), guest.network_data.as_bytes(), &guest.user_data]
}

/// Packs a document, without the end that it shares with one of `sources`.
fn pack(path: &str, content: &[u8], sources: &[&[u8]], into: &mut Vec<u8>) {
    let common = COMMON_PATHS.iter().position(|common| *common == path);
    into.push(common.map_or(OTHER_PATH, |index| index as u8));
    if common.is_none() {
        put_with_length(path.as_bytes(), into);
    }
    // The guest's `meta_data` may have the administrator's password after the opening brace.
    let shared = [0, 1].into_iter().filter(|_| content.len() >= SHARED_BYTES_MIN).find_map(|own| {
        let index = sources.iter().position(|source| source.ends_with(&content[own..]))?;
        Some((own, index))
    });
    let Some((own, index)) = shared else {
        put_with_length(content, into);
        return into.push(NO_SOURCE);
    };
    put_with_length(&content[..own], into);
    into.push(index as u8);
    put_varint(sources[index].len() - (content.len() - own), into);
}

/// Reads the output of [`pack`].
fn unpack<'a>(rest: &mut &'a [u8], guest: Option<&'a GuestSpec>) -> Option<(&'a str, Cow<'a, [u8]>)> {
    let path = match *rest.split_off_first()? {
        OTHER_PATH => std::str::from_utf8(take_with_length(rest)?).ok()?,
        index => *COMMON_PATHS.get(usize::from(index))?,
    };
    let own = take_with_length(rest)?;
    let source = *rest.split_off_first()?;
    if source == NO_SOURCE {
        return Some((path, Cow::Borrowed(own)));
    }
    let source = *sources(guest?).get(usize::from(source))?;
    let shared = source.get(take_varint(rest)?..)?;
    Some((path, if own.is_empty() { Cow::Borrowed(shared) } else { Cow::Owned([own, shared].concat()) }))
}

impl Documents {
    /// The documents in insertion order: path and content.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Cow<'_, [u8]>)> {
        let mut rest = &*self.packed;
        std::iter::from_fn(move || unpack(&mut rest, self.guest.as_deref()))
    }

    /// The value of `PortState.packed_metadata`.
    pub fn into_packed(self) -> Bytes {
        let standalone: Documents = if self.guest.is_some() { self.iter().collect() } else { self };
        Bytes::from(standalone.packed)
    }

    /// Reads the output of [`Documents::into_packed`]. The documents refer to `guest` for the parts that it has too.
    pub(crate) fn from_packed(mut packed: &[u8], guest: Option<&Arc<GuestSpec>>) -> Result<Documents> {
        let mut is_complete = false;
        let next = || {
            is_complete = packed.is_empty();
            unpack(&mut packed, None)
        };
        let documents = Documents::new(std::iter::from_fn(next), guest);
        if is_complete { Ok(documents) } else { Err(decode_error("a malformed metadata document")) }
    }

    /// Packs `documents`. They refer to `guest` for the parts that it has too.
    pub(crate) fn new<P: AsRef<str>, C: AsRef<[u8]>>(
        documents: impl Iterator<Item = (P, C)>,
        guest: Option<&Arc<GuestSpec>>,
    ) -> Documents {
        let (sources, mut packed) = (guest.map(|guest| sources(guest)), Vec::with_capacity(DOCUMENTS_BYTES_USUAL));
        let sources = sources.as_slice().as_flattened();
        documents.for_each(|(path, content)| pack(path.as_ref(), content.as_ref(), sources, &mut packed));
        // A copy, because the allocator does not shrink a block in place.
        Documents { packed: packed.as_slice().into(), guest: guest.cloned() }
    }

    /// Equal documents that refer to `guest` for the parts that it has too.
    #[must_use]
    pub fn sharing(&self, guest: &Arc<GuestSpec>) -> Documents {
        Documents::new(self.iter(), Some(guest))
    }

    /// Whether they refer to `guest` already.
    pub fn is_sharing(&self, guest: &Arc<GuestSpec>) -> bool {
        self.guest.as_ref().is_some_and(|own| Arc::ptr_eq(own, guest))
    }
}

impl<P: AsRef<str>, C: AsRef<[u8]>> FromIterator<(P, C)> for Documents {
    fn from_iter<I: IntoIterator<Item = (P, C)>>(documents: I) -> Documents {
        Documents::new(documents.into_iter(), None)
    }
}

impl PartialEq for Documents {
    fn eq(&self, other: &Documents) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Documents {}

impl fmt::Debug for Documents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use proto::agent::v1 as message;

    use super::*;
    use crate::NO_HASH;

    #[test]
    fn common_and_other_paths_are_retained_in_order() {
        let given: [(&str, &[u8]); 4] =
            [(COMMON_PATHS[10], b"10.0.0.7"), ("latest/user-data", b"\xff"), (COMMON_PATHS[0], b""), ("", &[7; 300])];
        let documents: Documents = given.into_iter().collect();
        assert!(documents.iter().eq(given.map(|(path, content)| (path, Cow::Borrowed(content)))));
    }

    #[test]
    fn malformed_packed_documents_are_rejected() {
        // Truncated, with an unknown path, and with a reference to a specification.
        let malformed: [&[u8]; 3] = [&[0, 2, b'{'], &[200, 0, NO_SOURCE], &[0, 0, 0, 0]];
        for packed in malformed {
            assert!(Documents::from_packed(packed, None).is_err(), "{packed:?}");
        }
    }

    #[test]
    fn parts_of_the_specification_are_stored_once() {
        let members = format!(r#""name":"{}"}}"#, "n".repeat(200));
        let image = message::ImageRef {
            sha256: NO_HASH.into(),
            format: message::ImageFormat::Raw.into(),
            ..message::ImageRef::default()
        };
        let spec = message::GuestSpec {
            id: vec![1; 16].into(),
            image: Some(image),
            meta_data: format!(r#"{{"admin_pass":"secret",{members}"#),
            network_data: "links".repeat(60),
            user_data: vec![0xff; 60_000].into(),
            ..message::GuestSpec::default()
        };
        let guest = Arc::new(GuestSpec::try_from(spec).unwrap());
        let given = [
            (COMMON_PATHS[0], format!("{{{members}").into_bytes()),
            (COMMON_PATHS[1], guest.network_data.clone().into_bytes()),
            ("latest/user-data", guest.user_data.clone()),
            (COMMON_PATHS[4], vec![b'p'; 40]),
        ];
        let documents: Documents = given.into_iter().collect();
        let shared = documents.sharing(&guest);
        assert!(shared == documents && shared.packed.len() < 100, "{}", shared.packed.len());
        for sent in [documents.clone(), shared.clone()].map(Documents::into_packed) {
            assert_eq!(Documents::from_packed(&sent, None).unwrap(), documents);
            assert_eq!(Documents::from_packed(&sent, Some(&guest)).unwrap().packed, shared.packed);
        }
        let changed = Arc::new(GuestSpec { network_data: String::new(), ..(*guest).clone() });
        assert!(shared.is_sharing(&guest) && !shared.is_sharing(&changed) && !documents.is_sharing(&guest));
        assert!(shared.sharing(&changed) == documents && shared != Documents::default());
    }
}
