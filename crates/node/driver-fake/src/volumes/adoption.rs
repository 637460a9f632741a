//! Simulated images of OpenStack. Those of a pool appear as the volumes of a node named `foreign/POOL`.

use driver::adoption::{Adoption, AdoptionStep};
use driver::{DriverError, VolumeId, failure};

use super::{POOL, VolumeState};
use crate::machine::FakeMachine;

fn foreign_location(pool: &str) -> String {
    format!("foreign/{pool}")
}

impl FakeMachine {
    /// Creates OpenStack's image for `volume` in the pool with this id, with an acknowledged write.
    pub fn add_foreign_image(&self, pool: &str, volume: VolumeId, gib: u64) {
        let mut volumes = self.volumes.lock();
        volumes.writes += 1;
        let content = volumes.writes;
        volumes.acknowledged.insert(volume, content);
        volumes.put(&foreign_location(pool), volume, VolumeState { gib, content, ..VolumeState::default() });
    }

    /// The content of OpenStack's image for `volume`; `None` while it is adopted.
    pub fn foreign_content(&self, pool: &str, volume: VolumeId) -> Option<u64> {
        let state = self.volumes.lock().get(&foreign_location(pool), volume);
        (state.gib > 0).then_some(state.content)
    }

    /// Every image is taken to exist, because a fake node cannot see the cluster of a real source.
    pub(crate) fn execute_adoption_step(&self, adoption: &Adoption) -> Result<(), DriverError> {
        let mut volumes = self.volumes.lock();
        let volume = adoption.volume;
        let foreign = foreign_location(&adoption.pool);
        let own = format!("{POOL}{}", adoption.pool);
        let adopted = volumes.get(&own, volume);
        match adoption.step {
            AdoptionStep::Adopt if volumes.returned.contains(&adoption.id) => {
                Err(DriverError::Refused(failure!(VolumeInUse, "the volume {volume} has since been handed back")))
            }
            AdoptionStep::Adopt if adopted.gib == 0 => {
                let original = volumes.get(&foreign, volume);
                let state = VolumeState { gib: adoption.gib, attachment_epoch: adoption.attachment_epoch, ..original };
                volumes.set(&own, volume, state)?;
                volumes.set(&foreign, volume, VolumeState::default())
            }
            AdoptionStep::HandBack => {
                if !volumes.returned.insert(adoption.id) || adopted.gib == 0 {
                    return Ok(());
                }
                let state = VolumeState { gib: adopted.gib, content: adopted.content, ..VolumeState::default() };
                volumes.set(&foreign, volume, state)?;
                volumes.set(&own, volume, VolumeState::default())
            }
            AdoptionStep::Probe | AdoptionStep::Adopt | AdoptionStep::LeavePlaceholder => Ok(()),
        }
    }
}
