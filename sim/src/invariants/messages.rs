//! Each volume, snapshot or backup whose operation failed has a user message, and no message names a node.
//!
//! The message is written by the commit that records the fault, so no crash can separate them.

use config::keys::LIMIT_VOLUME_MESSAGES;
use store::Record;
use store_format::Mark;
use volumes::content::NOT_ON_HOST;
use volumes::{UserMessage, VolumeRecord};

use super::{Scene, all};
use crate::cell::PROJECT;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let (Ok(volumes), Ok(messages)) = (all::<VolumeRecord>(scene.reader), all::<UserMessage>(scene.reader)) else {
        return vec!["volumes and their messages cannot be read".to_owned()];
    };
    let names_node = |message: &&UserMessage| scene.guests.keys().any(|node| message.text.contains(node));
    let mut complaints: Vec<String> =
        messages.iter().filter(names_node).map(|message| format!("a message names a node: {}", message.text)).collect();
    // Failures at the previous format have no message, and neither have those above the limit.
    let Some(raised) = scene.reader.entry(&Mark::KEY).map(|mark| mark.modified) else { return complaints };
    if messages.len() as u64 >= config::source::cell_integer(scene.reader, LIMIT_VOLUME_MESSAGES.spec()) {
        return complaints;
    }
    let is_newer =
        |volume: &&VolumeRecord| scene.reader.entry(&volume.key()).is_some_and(|entry| entry.created > raised);
    for volume in volumes.iter().filter(|volume| volume.project.as_str() == PROJECT).filter(is_newer) {
        let Some(fault) = volume.fault.as_deref().filter(|fault| *fault != NOT_ON_HOST) else { continue };
        if !messages.iter().any(|message| message.resource == volume.id) {
            complaints.push(format!("volume {} has the fault \"{fault}\", and no message", volume.id));
        }
    }
    complaints
}
