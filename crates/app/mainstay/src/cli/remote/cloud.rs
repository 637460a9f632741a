//! Finds and merges the settings of one cloud, by the rules of openstacksdk.

use std::path::PathBuf;

use anyhow::{Context, bail};

use super::clouds_file::{CloudsFile, OPTIONS, Options, Region, Section};
use crate::cli::args::CellUrl;

/// openstacksdk's name for the cloud that the `OS_*` variables describe.
const ENVIRONMENT_CLOUD: &str = "envvars";
/// The options that variables supply if the files omit them.
const INHERITED: [&str; 8] =
    ["username", "password", "passcode", "token", "access_token", "client_secret", "code", "cacert"];

/// The settings for one cell.
pub struct Cloud {
    /// Their origin, for messages.
    pub source: String,
    pub url: CellUrl,
    options: Options,
}

/// As in OpenStack's clients, an empty variable is not set.
pub fn read_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub fn find_config_dir() -> Option<PathBuf> {
    read_variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(|| expand_tilde("~/.config"))
}

fn expand_tilde(path: &str) -> Option<PathBuf> {
    Some(PathBuf::from(read_variable("HOME")?).join(path.strip_prefix("~/")?))
}

impl Cloud {
    /// The cloud of `OS_CLOUD`, or else of `OS_AUTH_URL`.
    pub fn find_in_environment(region: Option<&str>) -> anyhow::Result<Option<Cloud>> {
        let implied = || read_variable("OS_AUTH_URL").map(|_| ENVIRONMENT_CLOUD.to_owned());
        read_variable("OS_CLOUD").or_else(implied).map(|name| Cloud::load(&name, region)).transpose()
    }

    pub fn load(name: &str, region: Option<&str>) -> anyhow::Result<Cloud> {
        let read_option = |name: &str| Some((name.to_owned(), read_variable(&format!("OS_{}", name.to_uppercase()))?));
        let mut environment: Options = OPTIONS.split(' ').filter_map(read_option).collect();
        environment.extend(region.map(|region| ("region_name".to_owned(), region.to_owned())));
        if name == ENVIRONMENT_CLOUD {
            let section = Section { options: environment.clone(), regions: Vec::new() };
            return Cloud::resolve("the cloud of the OS_* variables".to_owned(), section, &environment);
        }
        let path = find_file("clouds", read_variable("OS_CLIENT_CONFIG_FILE")).with_context(|| {
            format!("there is no clouds.yaml for the cloud {name:?}: create it in ~/.config/openstack, or set OS_CLIENT_CONFIG_FILE")
        })?;
        let clouds = read_file(Some(path.clone()))?;
        let secure = read_file(find_file("secure", read_variable("OS_CLIENT_SECURE_FILE")))?;
        let layers: Vec<&Section> = [&clouds, &secure].into_iter().filter_map(|file| file.find(name)).collect();
        if layers.is_empty() {
            bail!("{} has no cloud {name:?}, only {:?}", path.display(), clouds.list_names());
        }
        let mut section = Section::default();
        if let Some(profile) = layers.iter().rev().find_map(|layer| layer.options.get("profile")) {
            section = read_file(find_file("clouds-public", None))?.find(profile).cloned().unwrap_or_default();
        }
        layers.into_iter().for_each(|layer| section.override_with(layer));
        Cloud::resolve(format!("the cloud {name:?} of {}", path.display()), section, &environment)
    }

    /// Applies the selected region and the variables. Pure.
    pub(super) fn resolve(source: String, section: Section, environment: &Options) -> anyhow::Result<Cloud> {
        let mut options = select_region(section, environment.get("region_name")).with_context(|| source.clone())?;
        let auth_url = options.get("auth_url").with_context(|| format!("{source} has no auth_url"))?;
        let auth_url = auth_url.replace("{region_name}", options.get("region_name").map_or("", String::as_str));
        let url: CellUrl = auth_url.parse().with_context(|| format!("{source} has an unusable auth_url"))?;
        // The password of another cloud's openrc must not be sent to this one.
        if environment.get("auth_url").is_none_or(|other| other.parse::<CellUrl>().is_ok_and(|other| other == url)) {
            for (name, value) in INHERITED.into_iter().filter_map(|name| environment.get_key_value(name)) {
                options.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        Ok(Cloud { source, url, options })
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    pub fn require(&self, name: &str) -> anyhow::Result<&str> {
        self.get(name).with_context(|| format!("it does not set {name}"))
    }

    pub fn find_cacert(&self) -> Option<PathBuf> {
        let named = self.get("cacert").map(str::to_owned).or_else(|| read_variable("REQUESTS_CA_BUNDLE"))?;
        Some(expand_tilde(&named).unwrap_or_else(|| named.into()))
    }
}

/// The options for the requested region, or else for the first.
fn select_region(section: Section, requested: Option<&String>) -> anyhow::Result<Options> {
    let Section { mut options, mut regions } = section;
    if regions.is_empty() {
        let names = options.get("region_name").or(requested).into_iter().flat_map(|names| names.split(','));
        regions = names.map(|name| Region { name: name.trim().to_owned(), values: None }).collect();
    }
    let Some(name) = requested.or(regions.first().map(|region| &region.name)) else { return Ok(options) };
    let Some(region) = regions.iter().find(|region| region.name == *name) else {
        let names: Vec<&String> = regions.iter().map(|region| &region.name).collect();
        bail!("it has no region {name:?}, only {names:?}. Correct --os-region-name or OS_REGION_NAME");
    };
    options.extend(region.values.clone().unwrap_or_default().options);
    options.insert("region_name".to_owned(), name.clone());
    Ok(options)
}

/// The named file, or else the first on the search path.
///
/// openstacksdk skips a named file that does not exist. A typing error would then select another cell with the same name.
fn find_file(stem: &str, named: Option<String>) -> Option<PathBuf> {
    let system_dirs = read_variable("XDG_CONFIG_DIRS").unwrap_or_else(|| "/etc/xdg".to_owned());
    let user_dirs = find_config_dir().into_iter().chain(expand_tilde("~/.config"));
    let parents = user_dirs.chain(std::env::split_paths(&system_dirs)).chain([PathBuf::from("/etc")]);
    let dirs = [PathBuf::from(".")].into_iter().chain(parents.map(|dir| dir.join("openstack")));
    let mut files = dirs.flat_map(|dir| ["yaml", "yml", "json"].map(|suffix| dir.join(format!("{stem}.{suffix}"))));
    // Like openstacksdk, skip a file in /etc that only root may read.
    named.map(PathBuf::from).or_else(|| files.find(|file| std::fs::File::open(file).is_ok()))
}

fn read_file(path: Option<PathBuf>) -> anyhow::Result<CloudsFile> {
    let Some(path) = path else { return Ok(CloudsFile::default()) };
    let unreadable = || format!("cannot read {}", path.display());
    CloudsFile::parse(&config::text_file::read(&path).with_context(unreadable)?).with_context(unreadable)
}
