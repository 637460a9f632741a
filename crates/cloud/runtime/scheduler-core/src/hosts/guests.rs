//! The servers on each host, as far as a choice depends on them: their images and their projects.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use crate::columns::{Columns, Mark};

use crate::input::Id;

/// A server, in interned form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Guest {
    pub(crate) host: u32,
    pub(crate) project: u64,
    pub(crate) image: Id,
}

/// An image that some hosts have.
#[derive(Clone, Copy, Debug)]
struct Image {
    mark: Mark,
    hosts: u32,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Guests {
    servers: BTreeMap<Id, Guest>,
    /// How many of a host's servers started from an image.
    started: BTreeMap<(u32, Id), u32>,
    /// How many of a host's servers belong to a project.
    owned: BTreeMap<(u32, u64), u32>,
    images: BTreeMap<Id, Image>,
    /// Reusable marks of images that no host has any more; new images keep appearing.
    spare: Vec<Mark>,
}

/// An image id derived from its hash: half of the hash is enough to be unique.
pub(crate) fn image_id(sha256: &str) -> Id {
    if let Some(half) = sha256.get(..32).and_then(|half| u128::from_str_radix(half, 16).ok()) {
        return half.to_be_bytes();
    }
    let mut id = [0; 16];
    for (byte, pair) in id.iter_mut().zip(sha256.as_bytes().chunks(2)) {
        let text = std::str::from_utf8(pair).unwrap_or_default();
        *byte = u8::from_str_radix(text, 16).unwrap_or_default();
    }
    id
}

/// A project's number. Unlike an interned name it needs no memory after the last server. A collision only changes a weight.
pub(crate) fn hash_project(project: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(project.as_bytes());
    hasher.finish()
}

impl Guests {
    /// Sets or removes a server's placement. Returns the marks to set or clear on hosts.
    pub(crate) fn put(&mut self, columns: &mut Columns, id: Id, guest: Option<Guest>) -> Vec<(u32, Mark, bool)> {
        let before = match guest {
            Some(guest) => self.servers.insert(id, guest),
            None => self.servers.remove(&id),
        };
        let mut changed = Vec::new();
        if before == guest {
            return changed;
        }
        if let Some(Guest { host, project, image }) = before {
            decrement(&mut self.owned, (host, project));
            if decrement(&mut self.started, (host, image)) {
                changed.extend(self.leave(host, image));
            }
        }
        if let Some(Guest { host, project, image }) = guest {
            *self.owned.entry((host, project)).or_default() += 1;
            let started = self.started.entry((host, image)).or_default();
            *started += 1;
            if *started == 1 {
                let spare = &mut self.spare;
                let entry = self
                    .images
                    .entry(image)
                    .or_insert_with(|| Image { mark: spare.pop().unwrap_or_else(|| columns.mark()), hosts: 0 });
                entry.hosts += 1;
                changed.push((host, entry.mark, true));
            }
        }
        changed
    }

    fn leave(&mut self, host: u32, image: Id) -> Option<(u32, Mark, bool)> {
        let entry = self.images.get_mut(&image)?;
        entry.hosts -= 1;
        let mark = entry.mark;
        if entry.hosts == 0 {
            self.images.remove(&image);
            self.spare.push(mark);
        }
        Some((host, mark, false))
    }

    /// The mark of hosts that have an image.
    pub(crate) fn image(&self, image: &Id) -> Option<Mark> {
        self.images.get(image).map(|image| image.mark)
    }

    /// The marks of all images that a host has.
    pub(crate) fn images_of(&self, host: u32) -> impl Iterator<Item = Mark> {
        let images = self.started.range((host, [0; 16])..=(host, [0xff; 16]));
        images.filter_map(|((_, image), _)| self.image(image))
    }

    /// The share of a host's servers that belong to a project: 1 if the host is empty.
    pub(crate) fn share(&self, host: u32, project: u64) -> f64 {
        let all: u32 = self.owned.range((host, 0)..=(host, u64::MAX)).map(|(_, count)| *count).sum();
        let own = self.owned.get(&(host, project)).copied().unwrap_or_default();
        if all == 0 { 1.0 } else { f64::from(own) / f64::from(all) }
    }
}

/// Decrements a count; returns whether it reached zero.
fn decrement<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K) -> bool {
    let Some(count) = counts.get_mut(&key) else { return false };
    *count -= 1;
    let is_last = *count == 0;
    if is_last {
        counts.remove(&key);
    }
    is_last
}

#[cfg(test)]
mod tests {
    use crate::hosts::Hosts;
    use crate::input::Server;

    #[test]
    fn projects_without_servers_leave_no_state() {
        let mut hosts = Hosts::default();
        let states = ["first", "second"].map(|project| {
            let server = Server { node: "node".into(), project: project.into(), image: String::new() };
            hosts.change(|changes| changes.server([1; 16], Some(&server)));
            hosts.change(|changes| changes.server([1; 16], None));
            format!("{hosts:?}")
        });
        assert_eq!(states[0], states[1]);
    }
}
