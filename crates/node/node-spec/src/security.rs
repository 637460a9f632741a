//! A guest's TPM and Secure Boot, and the state that they need.

use crate::hardware::Properties;

/// The property that requests a TPM.
pub const TPM_VERSION: &str = "hw_tpm_version";
/// The property that selects its interface.
pub const TPM_MODEL: &str = "hw_tpm_model";
/// The property that requests Secure Boot.
pub const SECURE_BOOT: &str = "os_secure_boot";
/// The property, with the value `stored`, by which the cell marks a UEFI guest whose variables have a copy in the store
/// although it has neither a TPM nor Secure Boot.
pub const VARIABLES: &str = "mainstay_uefi_variables";

/// The trait of a node that supports Secure Boot.
pub const SECURE_BOOT_TRAIT: &str = "COMPUTE_SECURITY_UEFI_SECURE_BOOT";
/// The traits of a node that emulates TPMs.
pub const TPM_TRAITS: [&str; 4] = [TPM_2_0, TPM_TIS, TPM_CRB, "COMPUTE_SECURITY_TPM_SECRET_SECURITY_DEPLOYMENT"];
const TPM_2_0: &str = "COMPUTE_SECURITY_TPM_2_0";
const TPM_TIS: &str = "COMPUTE_SECURITY_TPM_TIS";
const TPM_CRB: &str = "COMPUTE_SECURITY_TPM_CRB";

/// The maximum size of a compressed and encrypted [`FirmwareState`]. Its record must fit into a value of the store.
pub const STATE_BYTES_MAX: usize = 240 << 10;

/// The interface of a TPM.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TpmModel {
    /// The TPM Interface Specification.
    #[default]
    Tis,
    /// The Command Response Buffer.
    Crb,
}

impl TpmModel {
    /// Its property value, which is also QEMU's name of the device.
    pub const fn name(self) -> &'static str {
        match self {
            TpmModel::Tis => "tpm-tis",
            TpmModel::Crb => "tpm-crb",
        }
    }
}

/// A guest's security hardware. Format 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// Its TPM 2.0.
    pub tpm: Option<TpmModel>,
    /// Whether its firmware starts only signed boot loaders.
    pub secure_boot: bool,
    /// Whether it has the property [`VARIABLES`].
    pub stores_variables: bool,
}

impl Security {
    /// The security hardware in validated properties.
    pub fn of(properties: &Properties) -> Security {
        let is = |key: &str, value: &str| properties.get(key).is_some_and(|own| own == value);
        let model = if is(TPM_MODEL, TpmModel::Crb.name()) { TpmModel::Crb } else { TpmModel::Tis };
        Security {
            tpm: is(TPM_VERSION, "2.0").then_some(model),
            secure_boot: is(SECURE_BOOT, "required"),
            stores_variables: is(VARIABLES, "stored"),
        }
    }

    /// Applies one of its properties.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match (key, value) {
            (TPM_VERSION, "2.0") => self.tpm = self.tpm.or(Some(TpmModel::Tis)),
            (TPM_MODEL, "tpm-tis") => self.tpm = Some(TpmModel::Tis),
            (TPM_MODEL, "tpm-crb") => self.tpm = Some(TpmModel::Crb),
            (SECURE_BOOT, "required") => self.secure_boot = true,
            (VARIABLES, "stored") => self.stores_variables = true,
            _ => return Err(format!("{key} cannot be '{value}'")),
        }
        Ok(())
    }

    /// Its properties, without default values.
    pub fn properties(self) -> impl Iterator<Item = (String, String)> {
        let all = [
            self.tpm.map(|_| (TPM_VERSION, "2.0")),
            self.tpm.filter(|model| *model != TpmModel::Tis).map(|model| (TPM_MODEL, model.name())),
            self.secure_boot.then_some((SECURE_BOOT, "required")),
            self.stores_variables.then_some((VARIABLES, "stored")),
        ];
        all.into_iter().flatten().map(|(key, value)| (key.to_owned(), value.to_owned()))
    }

    /// The traits that its node needs.
    pub fn traits(self) -> impl Iterator<Item = String> {
        let model = self.tpm.map(|model| match model {
            TpmModel::Tis => TPM_TIS,
            TpmModel::Crb => TPM_CRB,
        });
        let all = [self.tpm.map(|_| TPM_2_0), model, self.secure_boot.then_some(SECURE_BOOT_TRAIT)];
        all.into_iter().flatten().map(str::to_owned)
    }

    /// Whether the guest has a [`FirmwareState`], which is encrypted and has a copy in the store.
    pub fn has_state(self) -> bool {
        self.tpm.is_some() || self.secure_boot || self.stores_variables
    }
}

/// The persistent state of a guest's firmware and TPM. A part that does not exist is empty.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct FirmwareState {
    /// The flash memory with its UEFI variables.
    pub variables: Vec<u8>,
    /// The permanent state of its TPM.
    pub tpm: Vec<u8>,
}

impl std::fmt::Debug for FirmwareState {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} bytes of UEFI variables and {} of TPM state", self.variables.len(), self.tpm.len())
    }
}
