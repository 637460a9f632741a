//! Volumes on the host's own NFS server, which squashes root.

use cell_tests::{Guests, Storage, until};
use serde_json::json;

use super::site::{self, WITHIN, descriptors, shell};

/// Only version 4, which needs no port mapper. The grace period is as short as the server allows.
const SERVE: &str = "
modprobe -a nfsd nfsv4 nf_tables
mountpoint -q /proc/fs/nfsd || mount -t nfsd nfsd /proc/fs/nfsd
mkdir -p /srv/share /mnt/filer /var/lib/nfs/v4recovery
chown nobody:nogroup /srv/share
exportfs -o rw,sync,root_squash,no_subtree_check,fsid=0 127.0.0.1:/srv/share
rpc.mountd --no-nfs-version 3 > /dev/null 2>&1
rpc.nfsd --no-nfs-version 3 --host 127.0.0.1 --grace-time 10 --lease-time 90 4
";
const MOUNT: &str = "mount -t nfs4 -o vers=4.2,hard 127.0.0.1:/ /mnt/filer";
const HANG: &str = "nft add table inet hang
nft add chain inet hang input '{ type filter hook input priority 0; }'
nft add rule inet hang input tcp dport 2049 drop";
const WRITE: &str = "until [ -b /dev/vdb ]; do sleep 1; done; head -c 2097152 /dev/urandom > data; \
                     sudo dd if=data of=/dev/vdb bs=1M conv=notrunc,fsync 2> errors || cat errors; md5sum < data";
const READ: &str = "until [ -b /dev/vdb ]; do sleep 1; done; sudo sh -c 'echo 3 > /proc/sys/vm/drop_caches'; \
                    sudo head -c 2097152 /dev/vdb | md5sum";

/// Counts the distinct layers that have data.
const COUNT_LAYERS: &str = "find /srv/share/volumes -path '*/layers/*' -size +1024k -printf '%i\\n' | sort -u | wc -l";

/// Waits until `mainstay status` has this text, or lacks it.
fn status_shows(guests: &Guests, text: &str, is_shown: bool) {
    until("the status follows the pool", WITHIN, || {
        let (_, status) = guests.cell.operator_text(&["status"]);
        if status.contains(text) == is_shown { Ok(()) } else { Err(status) }
    });
}

#[test]
fn volume_on_nfs_migrates_and_survives_a_hung_server() {
    shell(SERVE);
    let mut guests = Guests::start(site::cell(2));
    for (key, value) in [("volume.nfs_pools", "filer:/mnt/filer"), ("volume.pool", "filer")] {
        assert!(guests.cell.operator_text(&["config", "set", key, value]).0);
    }
    status_shows(&guests, "no NFS share is mounted at /mnt/filer", true);
    assert_eq!(shell("ls -A /mnt/filer"), "");
    shell(MOUNT);
    let flavor = site::flavor(&guests, "one", 1, &json!({}));
    let (id, address) = site::boot(&mut guests, "writer", &json!({ "flavorRef": flavor }));
    status_shows(&guests, "the pool filer", false);

    let storage = Storage(guests.admin.clone());
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&id, &volume);
    let checksum = guests.ssh_output(&address, WRITE);
    assert_eq!(shell(&format!("stat -c %U /srv/share/volumes/{volume}/layers/*")), "nobody");
    assert_eq!(
        guests.ssh_output(&address, READ),
        checksum,
        "{}",
        guests.ssh_output(&address, "dmesg | tail; cat errors")
    );
    let snapshot = storage.snapshot(&volume);
    let clone = storage.create(&json!({ "size": 1, "snapshot_id": snapshot }));
    storage.becomes("volume", &clone, "available");
    assert_eq!(shell(COUNT_LAYERS), "1", "the snapshot and the clone share the data");
    let full = storage.back_up(&volume);

    site::migrate_live(&guests, &id);
    assert!(descriptors(&guests, &id, &format!("/mnt/filer/volumes/{volume}/layers/")) > 1);
    assert_eq!(guests.ssh_output(&address, READ), checksum);
    let changed = guests.ssh_output(&address, WRITE);
    let incremental = storage.back_up_as(&volume, true);
    assert_eq!(storage.becomes("backup", &incremental, "available")["is_incremental"], true);
    assert_eq!(guests.ssh_output(&address, READ), changed);

    shell(HANG);
    status_shows(&guests, "the NFS server does not respond", true);
    site::boot(&mut guests, "unaffected", &json!({ "flavorRef": flavor }));
    shell("nft delete table inet hang");
    status_shows(&guests, "the pool filer", false);

    storage.detach(&id, &volume);
    storage.delete("snapshot", &snapshot);
    storage.delete("volume", &volume);
    guests.cell.purge_bin();
    let restored = storage.create(&json!({ "size": 1, "backup_id": incremental }));
    storage.becomes("volume", &restored, "available");
    for (copy, content) in [(&clone, &checksum), (&restored, &changed)] {
        storage.attach(&id, copy);
        assert_eq!(&guests.ssh_output(&address, READ), content);
        storage.detach(&id, copy);
        storage.delete("volume", copy);
    }
    storage.delete("backup", &incremental);
    storage.delete("backup", &full);

    let image = guests.admin.show(&id).is(200).text("/server/image/id");
    let from_image = [(); 2].map(|()| storage.create(&json!({ "size": 1, "imageRef": image })));
    for volume in &from_image {
        storage.becomes("volume", volume, "available");
        storage.attach(&id, volume);
        storage.detach(&id, volume);
    }
    assert_eq!(shell("stat -c %h /srv/share/images/*"), "3", "both volumes link the pool's copy of the image");
    for volume in &from_image {
        storage.delete("volume", volume);
    }
    guests.cell.purge_bin();
    assert_eq!(shell("ls -A /srv/share/volumes"), "");
    guests.end_empty();
}
