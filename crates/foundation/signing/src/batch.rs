//! One signature for many commands: a Merkle tree over their digests, whose root is signed.
//!
//! Leaves and inner nodes are hashed with different prefixes. The two children of a node are sorted, so a path needs no
//! positions. A node without a sibling moves up unchanged.

use crate::scheme::{VerifyError, sha256_of};

/// The most levels below a root.
const DEPTH_MAX: usize = 8;
/// The most commands under one signature.
pub(crate) const COMMANDS_MAX: usize = 1 << DEPTH_MAX;
const LABEL: &[u8] = b"mainstay command batch v1\0";
const HASH_BYTES: usize = 32;

type Hash = [u8; HASH_BYTES];

fn leaf(digest: &Hash) -> Hash {
    sha256_of(&[&[0], digest])
}

fn parent(one: &[u8], other: &[u8]) -> Hash {
    sha256_of(&[&[1], one.min(other), one.max(other)])
}

fn payload_of(root: &Hash) -> Vec<u8> {
    [LABEL, root].concat()
}

/// The tree of one batch.
pub(crate) struct MerkleTree {
    /// The levels below the root, leaves first.
    levels: Vec<Vec<Hash>>,
    root: Hash,
}

impl MerkleTree {
    /// The tree over `digests`, of which there is at least one.
    pub(crate) fn new(digests: &[Hash]) -> MerkleTree {
        let (mut levels, mut level) = (Vec::new(), digests.iter().map(leaf).collect::<Vec<_>>());
        while level.len() > 1 {
            let join = |pair: &[Hash]| pair.get(1).map_or(pair[0], |second| parent(&pair[0], second));
            let above = level.chunks(2).map(join).collect();
            levels.push(std::mem::replace(&mut level, above));
        }
        MerkleTree { levels, root: level[0] }
    }

    /// The bytes that a key signs.
    pub(crate) fn payload(&self) -> Vec<u8> {
        payload_of(&self.root)
    }

    /// The siblings from the leaf at `index` up to the root.
    pub(crate) fn path(&self, index: usize) -> Vec<u8> {
        let mut path = Vec::with_capacity(self.levels.len() * HASH_BYTES);
        for (height, level) in self.levels.iter().enumerate() {
            if let Some(sibling) = level.get((index >> height) ^ 1) {
                path.extend_from_slice(sibling);
            }
        }
        path
    }
}

/// The bytes that were signed, if `path` is that of the command with `digest`.
pub(crate) fn signed_payload(digest: &Hash, path: &[u8]) -> Result<Vec<u8>, VerifyError> {
    if !path.len().is_multiple_of(HASH_BYTES) || path.len() > DEPTH_MAX * HASH_BYTES {
        return Err(VerifyError::Malformed("the path in the batch has an invalid length"));
    }
    Ok(payload_of(&path.chunks(HASH_BYTES).fold(leaf(digest), |node, sibling| parent(&node, sibling))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sha256;

    #[test]
    fn each_path_leads_only_its_own_leaf_to_the_root() {
        for count in [2, 3, 5, 8, 13, COMMANDS_MAX] {
            let digests: Vec<Hash> = (0..count).map(|number| sha256(&number.to_be_bytes())).collect();
            let tree = MerkleTree::new(&digests);
            for (index, digest) in digests.iter().enumerate() {
                let path = tree.path(index);
                assert!(!path.is_empty());
                assert_eq!(signed_payload(digest, &path).unwrap(), tree.payload());
                assert_ne!(signed_payload(&digests[(index + 1) % count], &path).unwrap(), tree.payload());
            }
        }
    }

    #[test]
    fn inner_node_is_not_a_leaf_and_paths_are_bounded() {
        let tree = MerkleTree::new(&[[1; 32], [2; 32], [3; 32], [4; 32]]);
        assert_ne!(signed_payload(&tree.levels[1][0], &tree.levels[1][1]).unwrap(), tree.payload());
        for length in [31, (DEPTH_MAX + 1) * HASH_BYTES] {
            assert!(signed_payload(&[1; 32], &vec![0; length]).is_err());
        }
    }
}
