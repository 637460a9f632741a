//! The disk formats that an image can declare.

/// The format of an image's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFormat {
    /// A raw disk.
    Raw,
    /// QEMU's copy-on-write format.
    Qcow2,
    /// VMware's format.
    Vmdk,
    /// Virtual PC's format.
    Vhd,
    /// Hyper-V's format.
    Vhdx,
    /// VirtualBox's format.
    Vdi,
    /// A CD or DVD, from which a system is installed or run.
    Iso,
}

impl DiskFormat {
    /// All formats.
    pub const ALL: &'static [DiskFormat] =
        &[Self::Raw, Self::Qcow2, Self::Vmdk, Self::Vhd, Self::Vhdx, Self::Vdi, Self::Iso];

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            DiskFormat::Raw => "raw",
            DiskFormat::Qcow2 => "qcow2",
            DiskFormat::Vmdk => "vmdk",
            DiskFormat::Vhd => "vhd",
            DiskFormat::Vhdx => "vhdx",
            DiskFormat::Vdi => "vdi",
            DiskFormat::Iso => "iso",
        }
    }

    /// The format with this name in the API.
    pub fn from_name(name: &str) -> Option<DiskFormat> {
        DiskFormat::ALL.iter().copied().find(|format| format.name() == name)
    }
}
