//! The files that users upload as images: disks of every format, compressed files and archives. And the layers of
//! volumes, which a guest's QEMU writes.

use std::io::{ErrorKind, Write};
use std::os::unix::fs::FileExt;

use disk_format::{Check, DiskFormat, Step, VIRTUAL_BYTES_MAX};
use node_storage::{Clusters, Qcow2};

use crate::Target;

pub(crate) const DISK: Target = Target::new("disk-image", 4096, disk_seeds, disk);
pub(crate) const ARCHIVE: Target = Target::new("archive", 8192, archive_seeds, archive);
pub(crate) const LAYER: Target = Target::new("volume-layer", 512, || vec![qcow2()], layer);

const MIB: u32 = 1 << 20;
/// The size of the largest disk file.
const FILE_BYTES_MAX: u32 = 4 * MIB;
/// The limit on an archive's content.
const CONTENT_BYTES_MAX: u64 = 256 << 10;

/// The input for a sparse file: its format and size, then an offset, a length and bytes for each extent. So a short input
/// reaches tables that lie far into a file.
fn sparse(format: DiskFormat, file_bytes: u32, extents: &[(u32, &[u8])]) -> Vec<u8> {
    let format = DiskFormat::ALL.iter().position(|other| *other == format).expect("all formats are listed");
    let mut input = [&[format as u8][..], &file_bytes.to_le_bytes()].concat();
    for (at, bytes) in extents {
        input.extend([&at.to_le_bytes()[..], &[bytes.len() as u8], bytes].concat());
    }
    input
}

/// The format and the file that `input` describes.
fn expand(input: &[u8]) -> Option<(DiskFormat, Vec<u8>)> {
    let (&[format, size @ ..], mut rest) = input.split_first_chunk::<5>()?;
    let mut file = vec![0; (u32::from_le_bytes(size) % FILE_BYTES_MAX) as usize];
    while let Some((&[at @ .., length], after)) = rest.split_first_chunk::<5>() {
        let (bytes, after) = after.split_at(after.len().min(length.into()));
        let at = (u32::from_le_bytes(at) % FILE_BYTES_MAX) as usize;
        if let Some(extent) = file.get_mut(at..at + bytes.len()) {
            extent.copy_from_slice(bytes);
        }
        rest = after;
    }
    Some((DiskFormat::ALL[usize::from(format) % DiskFormat::ALL.len()], file))
}

fn disk_seeds() -> Vec<Vec<u8>> {
    let iso = sparse(DiskFormat::Iso, 64 << 10, &[(32 << 10, b"\x01CD001"), ((32 << 10) + 80, &32_u32.to_le_bytes())]);
    vec![sparse(DiskFormat::Raw, 1024, &[(0, &[1; 80]), (512, &[1; 8])]), iso, qcow2(), vmdk(), vhd(), vhdx(), vdi()]
}

fn big_endian(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

fn little_endian(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

/// Clusters: header, reference count table and block, L1 table, L2 table, data, compressed data.
fn qcow2() -> Vec<u8> {
    const CLUSTER: u32 = 1 << 14;
    let (copied, compressed) = (1 << 31, 1 << 30);
    let version_2 = big_endian(&[0x5146_49fb, 3, 0, 0, 0, 14, 0, MIB, 0, 1, 0, 3 * CLUSTER, 0, CLUSTER, 1, 0, 0, 0]);
    let version_3 = big_endian(&[0, 0, 0, 0, 0, 0, 4, 112, 0, 0, 0x6803_f857, 8, 0, 0, 0, 0]);
    let extents: [(u32, &[u8]); 5] = [
        (0, &version_2),
        (72, &version_3),
        (CLUSTER, &big_endian(&[0, 2 * CLUSTER, 0, 0])),
        (3 * CLUSTER, &big_endian(&[copied, 4 * CLUSTER, 0, 0])),
        (4 * CLUSTER, &big_endian(&[copied, 5 * CLUSTER, 0, 0, compressed, 6 * CLUSTER, 0, 0])),
    ];
    sparse(DiskFormat::Qcow2, 7 * CLUSTER, &extents)
}

fn vmdk() -> Vec<u8> {
    let header = little_endian(&[0x564d_444b, 1, 3, 2048, 0, 8, 0, 1, 0, 20, 0, 512, 0, 0, 21, 0, 32, 0, 0, 0]);
    let extents: [(u32, &[u8]); 4] = [
        (0, &header),
        (512, b"# Disk DescriptorFile\nparentCID=ffffffff\n"),
        (21 * 512, &little_endian(&[22, 0])),
        (22 * 512, &little_endian(&[32, 1, 0])),
    ];
    sparse(DiskFormat::Vmdk, 40 * 512, &extents)
}

fn vhd() -> Vec<u8> {
    let footer = [&b"conectix"[..], &big_endian(&[2, 1 << 16, 0, 512, 0, 0, 0, 0, 0, 8192, 0, 8192, 0, 3])].concat();
    let header = [&b"cxsparse"[..], &big_endian(&[!0, !0, 0, 1536, 1 << 16, 2, 4096])].concat();
    sparse(DiskFormat::Vhd, 8192, &[(0, &footer), (512, &header), (1536, &big_endian(&[4, !0])), (7680, &footer)])
}

fn vhdx() -> Vec<u8> {
    let (table, metadata) = (256 << 10, 320 << 10);
    let entry = |id: u128, at: u32| [&id.to_be_bytes()[..], &little_endian(&[at, 0, 0, 0])].concat();
    let regions = [
        [&b"regi"[..], &little_endian(&[0, 2, 0])].concat(),
        entry(0x6677_c22d_23f6_0042_9d64_115e_9bfd_4a08, table),
        entry(0x06a2_7c8b_9047_9a4b_b8fe_575f_050f_886e, metadata),
    ];
    let items = [
        [&b"metadata"[..], &little_endian(&[3 << 16, 0, 0, 0, 0, 0])].concat(),
        entry(0x3767_a1ca_36fa_434d_b3b6_33f0_aa44_e76b, 128),
        entry(0x2442_a52f_1bcd_7648_b211_5dbe_d83b_f4b8, 136),
        entry(0x1dbf_4181_6fa9_0947_ba47_f233_a8fa_ab5f, 144),
        little_endian(&[MIB, 0, 2 * MIB, 0, 512]),
    ];
    let extents: [(u32, &[u8]); 5] = [
        (0, b"vhdxfile"),
        (64 << 10, &[&b"head"[..], &[0; 60]].concat()),
        (192 << 10, &regions.concat()),
        (table, &little_endian(&[MIB | 6, 0, 0, 0])),
        (metadata, &items.concat()),
    ];
    sparse(DiskFormat::Vhdx, 2 * MIB, &extents)
}

fn vdi() -> Vec<u8> {
    let extents: [(u32, &[u8]); 3] = [
        (64, &little_endian(&[0xbeda_107f, 0x0001_0001, 384, 1])),
        (340, &little_endian(&[512, 1024, 0, 0, 0, 512, 0, 2 * MIB, 0, MIB, 0, 2])),
        (512, &little_endian(&[0, !0])),
    ];
    sparse(DiskFormat::Vdi, MIB + 1024, &extents)
}

fn disk(input: &[u8]) -> bool {
    let Some((format, file)) = expand(input) else { return false };
    let file_bytes = file.len() as u64;
    let (mut check, mut read_bytes) = (Check::new(format, file_bytes), 0);
    let info = loop {
        let range = match check.next_step() {
            Ok(Step::Accepted(info)) => break info,
            Ok(Step::Read(range)) => range,
            Err(_) => return false,
        };
        assert!(!range.is_empty() && range.end <= file_bytes, "{range:?} is read from {file_bytes} bytes");
        assert!(range.end - range.start <= u64::from(2 * MIB), "{range:?} is read at once");
        read_bytes += range.end - range.start;
        assert!(read_bytes <= 2 * file_bytes + u64::from(MIB), "{read_bytes} bytes are read from {file_bytes}");
        if check.feed(&file[range.start as usize..range.end as usize]).is_err() {
            return false;
        }
    };
    assert!((1..=VIRTUAL_BYTES_MAX).contains(&info.virtual_bytes), "{info:?}");
    if format == DiskFormat::Qcow2 {
        assert_eq!(file[8..16], [0; 8], "a qcow2 with a backing file is accepted");
    }
    assert!(format != DiskFormat::Raw || !file.starts_with(b"QFI\xfb"), "a qcow2 is accepted as raw");
    true
}

fn layer(input: &[u8]) -> bool {
    let Some((_, bytes)) = expand(input) else { return false };
    let file = tempfile::tempfile().expect("a temporary file");
    file.write_all_at(&bytes, 0).expect("the temporary file accepts writes");
    let read = Qcow2::open(&file).and_then(|image| {
        image.check_length()?;
        let (data, written) = (walked_bytes(&image, Clusters::Data)?, walked_bytes(&image, Clusters::Written)?);
        assert!(data <= written, "{data} bytes have data, and {written} were written");
        assert!(written == 0 || !image.is_empty()?, "an empty layer has clusters");
        assert_eq!(image.growth_of(&image)?, 0, "a layer grows by its own clusters");
        Ok(())
    });
    read.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::InvalidData, "{error}")).is_ok()
}

fn walked_bytes(image: &Qcow2<'_>, which: Clusters) -> std::io::Result<u64> {
    let (mut bytes, mut end) = (0, None);
    image.walk(which, |range| {
        assert!(!range.is_empty() && end < Some(range.start), "{range:?} follows {end:?}");
        (bytes, end) = (bytes + (range.end - range.start), Some(range.end));
    })?;
    Ok(bytes)
}

fn archive_seeds() -> Vec<Vec<u8>> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&[&b"disk"[..], &[0; 70_000]].concat()).expect("a Vec accepts writes");
    let gzip = gzip.finish().expect("a Vec accepts writes");
    // A skippable frame, and a frame with one uncompressed block.
    let zstd = b"\x50\x2a\x4d\x18\x01\0\0\0x\x28\xb5\x2f\xfd\0\0\x21\0\0disk".to_vec();
    let mut tar = tar::Builder::new(Vec::new());
    for name in ["vm.ovf".to_owned(), format!("{}.vmdk", "x".repeat(120))] {
        let mut header = tar::Header::new_gnu();
        header.set_size(4);
        tar.append_data(&mut header, name, &b"disk"[..]).expect("a Vec accepts writes");
    }
    vec![gzip.repeat(2), gzip, zstd, tar.into_inner().expect("a Vec accepts writes")]
}

fn archive(input: &[u8]) -> bool {
    let [from, into] = [(); 2].map(|()| tempfile::tempfile().expect("a temporary file"));
    from.write_all_at(input, 0).expect("the temporary file accepts writes");
    let result = unpack::unpack(&from, &into, CONTENT_BYTES_MAX, CONTENT_BYTES_MAX);
    let written = into.metadata().expect("the temporary file exists").len();
    assert!(written <= CONTENT_BYTES_MAX, "{written} bytes are written");
    result.inspect(|bytes| assert_eq!(*bytes, written, "the reported size")).is_ok()
}
