//! Encrypted volumes: only the guest sees the plaintext.

use driver::{Encryption, Hypervisor, ImageFormat, Run, Storage, Volume};
use driver_qemu::Networking;

use super::volumes::{GRACE, WATCHER, existing, fresh, refused};
use super::{Cleanup, File, describe, open, spec, tiny, wait_for_console};

const KEY: &str = "5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn encrypted_volumes_are_read_by_their_guest_alone() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let image = describe(&source.0);
    let (mut spec, network) = spec(&world, image.clone());
    let guest = spec.id;
    let _cleanup = Cleanup(guest);
    // Unwritten blocks of an encrypted volume do not read as zeros.
    let script = String::from_utf8(WATCHER.to_vec()).unwrap();
    spec.user_data = script.replace("[ -z \"$word\" ]", "[ \"$word\" != kept ]").into_bytes();
    let encrypted = |bits| Some(Encryption { bits, encrypts_source: true });
    let root = Volume { image: Some(image), is_root: true, encryption: encrypted(512), ..fresh(&world, 2) };
    let disk = Volume { encryption: encrypted(256), ..fresh(&world, 1) };
    spec.volumes = vec![root.clone()];
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    refused(agent.ensure_prepared(&spec, &source).await, "the key of the encrypted volume");
    agent.set_volume_key(root.id, KEY).unwrap();
    agent.set_volume_key(disk.id, KEY).unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    let says = async |line: &str| wait_for_console(&world, &agent, guest, line).await;
    says("named-by-drive login:").await;

    // The LUKS header takes some space, so the guest sees less than a whole GiB.
    agent.ensure_attached(&spec, &disk, &source).await.unwrap();
    says("disks vdc:0:").await;
    agent.ensure_size(Some(guest), &disk.location(), 2).await.unwrap();
    says("disks vdc:1:kept.").await;

    // A copy contains no plaintext, and opens with the same key.
    let file = dir.path().join("copy.raw");
    agent.export_volume(Some(guest), &disk.location(), ImageFormat::Raw, &file).await.unwrap();
    let bytes = std::fs::read(&file).unwrap();
    assert_eq!(bytes[..4], *b"LUKS");
    assert!(!bytes.windows(4).take(8 << 20).any(|word| word == b"kept"));
    let copy = Volume { encryption: Some(Encryption { bits: 256, encrypts_source: false }), ..fresh(&world, 2) };
    agent.ensure_copied(Some(guest), &disk.location(), &copy).await.unwrap();
    let twice = async |line: &str| {
        let said = async {
            while agent.console(guest, 1 << 20).await.unwrap().matches(line).count() < 2 {
                world.sleep(std::time::Duration::from_millis(50)).await;
            }
        };
        world.timeout(super::BOOT, said).await.unwrap();
    };
    agent.ensure_detached(guest, disk.id, GRACE).await.unwrap();
    twice("disks.").await;
    agent.set_volume_key(copy.id, KEY).unwrap();
    agent.ensure_attached(&spec, &existing(&copy), &source).await.unwrap();
    twice("disks vdc:1:kept.").await;
    agent.ensure_absent(guest).await.unwrap();
}
