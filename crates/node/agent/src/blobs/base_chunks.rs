//! Replaces the chunks of an upload that the previous backup has with references to them.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::image::v1::blobs_service_client::BlobsServiceClient;
use proto::image::v1::{ListBaseChunksRequest, UploadRequest};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use rpc::Channel;
use tonic::Status;

/// The protocol's chunk size, which is that of a qcow2 cluster.
const CHUNK_BYTES: usize = 64 << 10;

/// The chunks of the previous backup.
#[derive(Default)]
pub(super) struct BaseChunks {
    offsets: BTreeMap<[u8; SHA256_OUTPUT_LEN], u64>,
    next_offset: u64,
}

impl BaseChunks {
    /// Fetches those that an upload of `image` may reference.
    pub(super) async fn fetch(mut client: BlobsServiceClient<Channel>, image: Bytes) -> Result<BaseChunks, Status> {
        let mut pages = client.list_base_chunks(ListBaseChunksRequest { image }).await?.into_inner();
        let mut base = BaseChunks::default();
        while let Some(page) = pages.message().await? {
            base.add(&page.hashes);
        }
        Ok(base)
    }

    fn add(&mut self, hashes: &[u8]) {
        for hash in hashes.as_chunks().0 {
            self.offsets.entry(*hash).or_insert(self.next_offset);
            self.next_offset += CHUNK_BYTES as u64;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// The messages for the next bytes of the file.
    pub(super) fn encode(&self, data: Bytes) -> Vec<UploadRequest> {
        if self.is_empty() {
            return vec![UploadRequest { data, ..UploadRequest::default() }];
        }
        let mut messages: Vec<UploadRequest> = Vec::new();
        for chunk in data.chunks(CHUNK_BYTES) {
            let Some(&base_offset) = self.offsets.get(digest(&SHA256, chunk).as_ref()) else {
                messages.push(UploadRequest { data: data.slice_ref(chunk), ..UploadRequest::default() });
                continue;
            };
            let base_bytes = chunk.len() as u64;
            match messages.last_mut().filter(|last| last.base_offset + last.base_bytes == base_offset) {
                Some(last) => last.base_bytes += base_bytes,
                None => messages.push(UploadRequest { base_offset, base_bytes, ..UploadRequest::default() }),
            }
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_chunks_are_sent() {
        let file = |fills: &[u8]| -> Vec<u8> {
            fills.iter().flat_map(|fill| vec![*fill; CHUNK_BYTES]).chain([9; 100]).collect()
        };
        let previous = file(&[1, 2, 3, 3, 4]);
        let current = file(&[7, 1, 2, 4, 8, 3, 3]);
        let mut base = BaseChunks::default();
        previous.chunks(CHUNK_BYTES).for_each(|chunk| base.add(digest(&SHA256, chunk).as_ref()));

        let messages = base.encode(current.clone().into());
        let mut assembled = Vec::new();
        for message in &messages {
            assembled.extend_from_slice(&message.data);
            assembled.extend_from_slice(&previous[message.base_offset as usize..][..message.base_bytes as usize]);
        }
        assert!(assembled == current, "the messages do not reproduce the file");
        assert_eq!(messages.iter().map(|message| message.data.len()).sum::<usize>(), 2 * CHUNK_BYTES);
    }
}
