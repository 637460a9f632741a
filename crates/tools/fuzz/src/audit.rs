//! The segment files of the audit log, which come from other hosts, and from disks that an intruder may have edited.

use audit_archive::segment;
use bytes::Bytes;
use prost::Message;
use proto::audit::state::v1::{BlockHeader, SignedHeader};

use crate::Target;

pub(crate) const SEGMENT: Target = Target::new("audit-segment", 2048, seeds, parse);

/// The block for an input that has a length byte, a header of that length, and a body. A fuzzer cannot guess its checksum.
fn block(input: &[u8]) -> Option<Vec<u8>> {
    let (length, rest) = input.split_first()?;
    let (header, body) = rest.split_at_checked((*length).into())?;
    let signed = SignedHeader { header: Bytes::copy_from_slice(header), signature: Bytes::new() }.encode_to_vec();
    let mut checksum = flate2::Crc::new();
    checksum.update(&signed);
    Some([&b"\xffMA1"[..], &(signed.len() as u32).to_le_bytes(), &checksum.sum().to_le_bytes(), &signed, body].concat())
}

fn seeds() -> Vec<Vec<u8>> {
    let body = b"\x05\0\0\0\0\0\0\0entry";
    let header = BlockHeader {
        number: 1,
        first_sequence: 1,
        entries: 1,
        body_bytes: 13,
        body_sha256: Bytes::copy_from_slice(ring::digest::digest(&ring::digest::SHA256, body).as_ref()),
        ..BlockHeader::default()
    };
    let parts = [&[header.encoded_len() as u8][..], &header.encode_to_vec(), body].concat();
    let block = block(&parts).expect("the parts are complete");
    vec![[&block[..], b"damage", &block].concat(), parts]
}

/// Parses the input as a file, and as the parts of one block.
fn parse(input: &[u8]) -> bool {
    let has_blocks = [input.to_vec(), block(input).unwrap_or_default()].map(|file| {
        let file = Bytes::from(file);
        let parsed = segment::parse(&file);
        let intact = segment::encode(&parsed.blocks);
        assert_eq!(parsed.damage.is_empty(), intact == file, "every byte is in a block, or is reported");
        assert!(intact.len() <= parsed.end && parsed.end <= file.len());
        assert_eq!(segment::parse(&intact).blocks, parsed.blocks);
        !parsed.blocks.is_empty()
    });
    has_blocks.contains(&true)
}
