//! Finds and merges the settings of one cloud, by the rules of openstacksdk.

use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context, bail};
use serde_json::{Value, json};

use crate::clouds_file::{CloudsFile, Options, Region, Section, is_option};
use crate::prompt;

/// openstacksdk's name for the cloud that the `OS_*` variables describe.
const ENVIRONMENT_CLOUD: &str = "envvars";
/// The options that variables supply if the files omit them.
const INHERITED: [&str; 9] = [
    "username",
    "password",
    "passcode",
    "token",
    "access_token",
    "client_secret",
    "application_credential_secret",
    "code",
    "cacert",
];

/// The settings of one cloud. `Address` decides which values of `auth_url` are valid, and which are equal.
pub struct Cloud<Address> {
    /// Their origin, for messages.
    pub source: String,
    /// Its `auth_url`.
    pub url: Address,
    options: Options,
}

/// As in OpenStack's clients, an empty variable is not set.
pub fn read_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The directory of the user's configuration.
pub fn find_config_dir() -> Option<PathBuf> {
    read_variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(|| expand_tilde("~/.config"))
}

/// The file that an option names.
pub fn expand_path(path: &str) -> PathBuf {
    expand_tilde(path).unwrap_or_else(|| path.into())
}

fn expand_tilde(path: &str) -> Option<PathBuf> {
    Some(PathBuf::from(read_variable("HOME")?).join(path.strip_prefix("~/")?))
}

impl<Address> Cloud<Address>
where
    Address: FromStr + PartialEq + Display,
    Address::Err: std::error::Error + Send + Sync + 'static,
{
    /// The cloud of `OS_CLOUD`, or else of `OS_AUTH_URL`.
    pub fn find_in_environment(region: Option<&str>) -> anyhow::Result<Option<Self>> {
        let implied = || read_variable("OS_AUTH_URL").map(|_| ENVIRONMENT_CLOUD.to_owned());
        read_variable("OS_CLOUD").or_else(implied).map(|name| Self::load(&name, region)).transpose()
    }

    /// The cloud `name`, or else the environment's, or else the only one. `file` replaces the usual `clouds.yaml`.
    pub fn select(name: Option<&str>, region: Option<&str>, file: Option<PathBuf>) -> anyhow::Result<Self> {
        if let Some(name) = name {
            return Self::load_from(name, region, file);
        }
        if file.is_none()
            && let Some(cloud) = Self::find_in_environment(region)?
        {
            return Ok(cloud);
        }
        let clouds = read_file(find_clouds_file(file.clone()))?;
        match clouds.list_names().as_slice() {
            [] => bail!("no cloud is defined: add it to ~/.config/openstack/clouds.yaml, or load its openrc"),
            [name] => Self::load_from(name, region, file),
            names => bail!("clouds.yaml has the clouds {names:?}: name one"),
        }
    }

    /// The cloud `name` of the usual files.
    pub fn load(name: &str, region: Option<&str>) -> anyhow::Result<Self> {
        Self::load_from(name, region, None)
    }

    fn load_from(name: &str, region: Option<&str>, file: Option<PathBuf>) -> anyhow::Result<Self> {
        let mut environment = read_environment();
        environment.extend(region.map(|region| ("region_name".to_owned(), region.to_owned())));
        if name == ENVIRONMENT_CLOUD {
            let section = Section { options: environment.clone(), regions: Vec::new() };
            return Cloud::resolve("the cloud of the OS_* variables".to_owned(), section, &environment);
        }
        let beside = file.as_ref().map(|file| file.with_file_name("secure.yaml")).filter(|file| file.exists());
        let path = find_clouds_file(file).with_context(|| {
            format!("there is no clouds.yaml for the cloud {name:?}: create it in ~/.config/openstack, or set OS_CLIENT_CONFIG_FILE")
        })?;
        let clouds = read_file(Some(path.clone()))?;
        let secure = read_file(beside.or_else(|| find_file("secure", read_variable("OS_CLIENT_SECURE_FILE"))))?;
        let own = clouds.find(name).with_context(|| format!("cannot read {}", path.display()))?;
        let layers: Vec<Section> =
            own.into_iter().chain(secure.find(name).context("cannot read secure.yaml")?).collect();
        if layers.is_empty() {
            bail!("{} has no cloud {name:?}, only {:?}", path.display(), clouds.list_names());
        }
        let mut section = Section::default();
        if let Some(profile) = layers.iter().rev().find_map(|layer| layer.options.get("profile")) {
            section = read_file(find_file("clouds-public", None))?
                .find(profile)
                .context("cannot read clouds-public.yaml")?
                .unwrap_or_default();
        }
        layers.iter().for_each(|layer| section.override_with(layer));
        Cloud::resolve(format!("the cloud {name:?} of {}", path.display()), section, &environment)
    }

    /// Applies the selected region and the variables. Pure.
    pub fn resolve(source: String, section: Section, environment: &Options) -> anyhow::Result<Self> {
        let mut options = select_region(section, environment.get("region_name")).with_context(|| source.clone())?;
        let auth_url = options.get("auth_url").with_context(|| format!("{source} has no auth_url"))?;
        let auth_url = auth_url.replace("{region_name}", options.get("region_name").map_or("", String::as_str));
        let url = auth_url.parse::<Address>().with_context(|| format!("{source} has an unusable auth_url"))?;
        // The password of another cloud's openrc must not be sent to this one.
        if environment.get("auth_url").is_none_or(|other| other.parse::<Address>().is_ok_and(|other| other == url)) {
            for (name, value) in INHERITED.into_iter().filter_map(|name| environment.get_key_value(name)) {
                options.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        Ok(Cloud { source, url, options })
    }

    /// The value of an option.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// The value of an option that must be set.
    pub fn require(&self, name: &str) -> anyhow::Result<&str> {
        self.get(name).with_context(|| format!("it does not set {name}"))
    }

    /// The value of the first of these options that is set.
    pub fn find_any(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    /// The id or the name of the user.
    pub fn find_user(&self) -> Option<&str> {
        self.find_any(&["user_id", "username", "user_name"])
    }

    /// The option `auth_type`, or else the type that the credentials imply.
    pub fn auth_type(&self) -> &str {
        if let Some(named) = self.get("auth_type") {
            named
        } else if self.has_application_credential() {
            "applicationcredential"
        } else if self.find_user().is_none() && self.read_token().is_ok() {
            "token"
        } else {
            "password"
        }
    }

    /// The secret alone implies nothing beside a user, because it can be left in the environment.
    fn has_application_credential(&self) -> bool {
        let is_named = self.find_any(&["application_credential_id", "application_credential_name"]).is_some();
        let has_only_secret = self.get("application_credential_secret").is_some() && self.find_user().is_none();
        has_only_secret || (is_named && self.get("password").is_none())
    }

    /// The token that the settings contain.
    pub fn read_token(&self) -> anyhow::Result<String> {
        Ok(self.find_any(&["token", "auth_token"]).context("it does not set token")?.trim().to_owned())
    }

    /// The value of an option. If it is not set, the terminal asks for it.
    pub fn read_secret(&self, name: &str) -> anyhow::Result<String> {
        if let Some(value) = self.get(name) {
            return Ok(value.to_owned());
        }
        let label = format!("Enter the {name} of {} for {}", self.find_user().unwrap_or("your account"), self.url);
        prompt::read_secret(&label).with_context(|| format!("the login needs a {name} (OS_{})", name.to_uppercase()))
    }

    /// The user, in the form of a token request.
    pub fn identify_user(&self) -> anyhow::Result<Value> {
        if let Some(id) = self.get("user_id") {
            return Ok(json!({ "id": id }));
        }
        let name = self.find_user().context("it does not set username")?;
        Ok(json!({ "name": name, "domain": self.identify_domain("user_domain") }))
    }

    /// The application credential with its secret, in the form of a token request.
    pub fn prove_application_credential(&self) -> anyhow::Result<Value> {
        let mut proof = match self.get("application_credential_name") {
            Some(name) if self.get("application_credential_id").is_none() => {
                json!({ "name": name, "user": self.identify_user()? })
            }
            _ => json!({ "id": self.require("application_credential_id")? }),
        };
        proof["secret"] = self.read_secret("application_credential_secret")?.into();
        Ok(proof)
    }

    /// The project, in the form of a token request.
    pub fn identify_project(&self) -> Option<Value> {
        if let Some(id) = self.find_any(&["project_id", "tenant_id"]) {
            return Some(json!({ "id": id }));
        }
        let name = self.find_any(&["project_name", "tenant_name"])?;
        Some(json!({ "name": name, "domain": self.identify_domain("project_domain") }))
    }

    fn identify_domain(&self, option: &str) -> Value {
        for prefix in [option, "domain", "default_domain"] {
            for field in ["id", "name"] {
                if let Some(value) = self.get(&format!("{prefix}_{field}")) {
                    return json!({ field: value });
                }
            }
        }
        json!({ "id": self.get("default_domain").unwrap_or("default") })
    }

    /// The file of the certificates to trust.
    pub fn find_cacert(&self) -> Option<PathBuf> {
        // OpenStack's clients also accept a file as the value of `verify`.
        let verified_with = self.get("verify").filter(|value| world::boolean::parse(value).is_none());
        let named =
            verified_with.or(self.get("cacert")).map(str::to_owned).or_else(|| read_variable("REQUESTS_CA_BUNDLE"))?;
        Some(expand_path(&named))
    }
}

/// The options that `OS_*` variables set.
fn read_environment() -> Options {
    let read = |variable: &str| {
        let name = variable.strip_prefix("OS_")?.to_lowercase();
        read_variable(variable).filter(|_| is_option(&name)).map(|value| (name, value))
    };
    std::env::vars_os().filter_map(|(variable, _)| read(variable.to_str()?)).collect()
}

fn find_clouds_file(named: Option<PathBuf>) -> Option<PathBuf> {
    named.or_else(|| find_file("clouds", read_variable("OS_CLIENT_CONFIG_FILE")))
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
