//! The workstation of a site's administrator.

use cell_tests::Workstation;

use super::site::Site;

/// Copies the administrator's `clouds.yaml` and the CA from `c1`. The clients use the network of `host`.
pub(crate) fn set_up(site: &Site, host: &str) -> Workstation {
    let workstation = Workstation::new(site.net().namespace(host));
    let clouds = site.host("c1").must("cat /var/lib/mainstay/clouds.yaml");
    let authority = clouds.lines().find_map(|line| line.trim().strip_prefix("cacert: ")).expect("it names a CA");
    workstation.write("authority.crt", &site.host("c1").must(&format!("cat {authority}")));
    workstation.write("clouds.yaml", &clouds.replace(authority, "authority.crt"));
    workstation
}
