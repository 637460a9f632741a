//! Encrypted volumes: the settings of a type, and the stored state of each volume.
//!
//! A volume gets its key when it is first allocated, and all copies share it. The cell stores keys encrypted; only the
//! QEMU of the attached server knows the key while it runs.

use proto::volume::state::v1 as stored;

use crate::error::VolumeError;

/// The accepted provider names.
const PROVIDERS: [&str; 3] = ["luks", "luksencryptor", "nova.volume.encryptors.luks.luksencryptor"];
/// The only cipher.
pub const CIPHER: &str = "aes-xts-plain64";
/// The default key size in bits.
const BITS: u32 = 256;

/// How volumes of a type are encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeTypeEncryption {
    /// The provider, as the client named it.
    pub provider: String,
    /// The cipher.
    pub cipher: String,
    /// The key size in bits.
    pub bits: u32,
}

impl VolumeTypeEncryption {
    /// Validates the requested settings.
    pub fn new(provider: &str, cipher: Option<&str>, bits: Option<u32>) -> Result<VolumeTypeEncryption, VolumeError> {
        let refused = |text: String| Err(VolumeError::Invalid(text));
        if !PROVIDERS.contains(&provider.to_lowercase().as_str()) {
            return refused(format!("The encryption provider {provider:.64} is not available: use luks."));
        }
        let cipher = cipher.unwrap_or(CIPHER);
        if !cipher.eq_ignore_ascii_case(CIPHER) {
            return refused(format!("The cipher {cipher:.64} is not available: use {CIPHER}."));
        }
        let bits = bits.unwrap_or(BITS);
        if ![256, 512].contains(&bits) {
            return refused(format!("A key of {CIPHER} has 256 or 512 bits, not {bits}."));
        }
        Ok(VolumeTypeEncryption { provider: provider.to_owned(), cipher: CIPHER.to_owned(), bits })
    }
}

impl From<&VolumeTypeEncryption> for stored::VolumeTypeEncryption {
    fn from(spec: &VolumeTypeEncryption) -> stored::VolumeTypeEncryption {
        stored::VolumeTypeEncryption { provider: spec.provider.clone(), cipher: spec.cipher.clone(), bits: spec.bits }
    }
}

impl From<stored::VolumeTypeEncryption> for VolumeTypeEncryption {
    fn from(spec: stored::VolumeTypeEncryption) -> VolumeTypeEncryption {
        VolumeTypeEncryption { provider: spec.provider, cipher: spec.cipher, bits: spec.bits }
    }
}

/// How the data of a volume is encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeEncryption {
    /// Its key, which is encrypted itself.
    pub key: String,
    /// The cipher's key size in bits.
    pub bits: u32,
    /// Whether the volume's source is unencrypted, so that the data is encrypted when it is created.
    pub is_new: bool,
}

/// Whether two volumes have the same key, or are both unencrypted.
pub(crate) fn have_same_key(one: Option<&VolumeEncryption>, other: Option<&VolumeEncryption>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => secrets::is_same_secret(&one.key, &other.key),
        (one, other) => one.is_none() && other.is_none(),
    }
}

impl From<&VolumeEncryption> for stored::VolumeEncryption {
    fn from(spec: &VolumeEncryption) -> stored::VolumeEncryption {
        stored::VolumeEncryption { key: spec.key.clone(), bits: spec.bits, is_new: spec.is_new }
    }
}

impl From<stored::VolumeEncryption> for VolumeEncryption {
    fn from(spec: stored::VolumeEncryption) -> VolumeEncryption {
        VolumeEncryption { key: spec.key, bits: spec.bits, is_new: spec.is_new }
    }
}
