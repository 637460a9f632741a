//! Finds the published images and flavors whose properties are refused, for `mainstay status`.
//!
//! Each is judged alone: a conflict between an image and a flavor is not a problem of either.

use images::image::{Image, Status, Visibility};
use node_spec::hardware::Properties;
use store::{Index, Reader};
use telemetry::problems::{Problem, ProblemKind};

use crate::flavor::Flavor;
use crate::{cpu, hardware, numa, pci};

const IMAGES: &str = "image with a refused property";
const FLAVORS: &str = "flavor with a refused extra spec";
/// The only term of both indexes.
const REFUSED: &str = "refused";
/// The most images, and the most flavors, that are reported at a time.
const REPORTED_MAX: usize = 100;

pub(crate) fn build_image_index() -> Index {
    Index::of::<Image>(IMAGES, |image, terms| terms.extend(check_image(image).err().map(|_| REFUSED)))
}

pub(crate) fn build_flavor_index() -> Index {
    Index::of::<Flavor>(FLAVORS, |flavor, terms| terms.extend(check_flavor(flavor).err().map(|_| REFUSED)))
}

/// A problem for each of these images and flavors.
pub fn find_problems(reader: &Reader<'_>) -> Vec<Problem> {
    let images = reader.by::<Image>(IMAGES, REFUSED).flatten().filter_map(|(image, _)| {
        let reason = check_image(&image).err()?;
        let id = image.id;
        let name = image.name.unwrap_or_else(|| id.to_string());
        let message =
            format!("the public image {name} cannot start servers. {reason} Change it with `openstack image set {id}`");
        Some(Problem::new(ProblemKind::PropertyRefused, format!("image/{id}"), message))
    });
    let flavors = reader.by::<Flavor>(FLAVORS, REFUSED).flatten().filter_map(|(flavor, _)| {
        let reason = check_flavor(&flavor).err()?;
        let Flavor { id, name, .. } = flavor;
        let message =
            format!("the flavor {name} cannot start servers. {reason} Change it with `openstack flavor set {id}`");
        Some(Problem::new(ProblemKind::PropertyRefused, format!("flavor/{id}"), message))
    });
    images.take(REPORTED_MAX).chain(flavors.take(REPORTED_MAX)).collect()
}

fn check_image(image: &Image) -> Result<(), String> {
    // Tenants control all other images, and must not be able to raise an alert.
    if image.visibility != Visibility::Public || image.hidden || matches!(image.status, Status::Deactivated(_)) {
        return Ok(());
    }
    hardware::of(&image.properties, &Properties::new()).map(drop)
}

fn check_flavor(flavor: &Flavor) -> Result<(), String> {
    if flavor.extra_specs.is_empty() || flavor.disabled || (!flavor.public && flavor.access.is_empty()) {
        return Ok(());
    }
    // A flavor with Secure Boot needs such an image, and no flavor conflicts with it.
    let image = Properties::from([("hw_firmware_type".to_owned(), "uefi".to_owned())]);
    let hardware = hardware::of(&image, &flavor.extra_specs)?;
    numa::check(flavor, &image)?;
    pci::check_classes(flavor)?;
    cpu::complete(hardware, flavor).map(drop)
}
