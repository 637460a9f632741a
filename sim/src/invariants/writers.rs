//! No two guests could write to one volume at once, which would corrupt it.

use super::Scene;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let two = scene.machine.two_writers().into_iter();
    two.map(|(volume, guests)| format!("the guests {guests:?} had the volume {volume} at once")).collect()
}
